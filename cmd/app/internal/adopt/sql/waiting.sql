-- Finds the pending rows that can be poison messages, plain or in an envelope.
-- Rows: uuid, '' for the unknown destination, payload, metadata.
select m.uuid::text, '', {{payload}}, coalesce(m.metadata::text, '{}')
  from {{table}} m
 where {{pending}} and (strpos(m.metadata::text, '"topic_poisoned"') > 0 or position('"topic_poisoned"'::bytea in {{payload}}) > 0)

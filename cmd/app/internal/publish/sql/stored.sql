-- Reads the stored events whose ids a file repeats. $1 event_ids. Rows: event_id, topic, payload, and one text with type, aggregate
-- and version. An erased event has nothing to compare. Index: outbox_pkey.
select event_id, topic, payload, concat_ws(' ', event_type, aggregate_type, aggregate_id, aggregate_version)
  from {{schema}}.outbox where event_id = any($1::text[]) and jsonb_typeof(metadata -> 'millrace_erased') is distinct from 'object'

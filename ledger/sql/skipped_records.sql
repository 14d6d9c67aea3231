-- Finds the ids that account for a record: the consumer has their inbox row, or their event came back from an archive without it.
-- $1 consumer, $2 event_ids.
-- One row: a JSON array of those ids. Indexes: inbox_pkey and outbox_pkey, one probe each for an id.
select coalesce(json_agg(u.event_id), '[]')::text
  from unnest($2::text[]) u(event_id)
 where exists (select from {{schema}}.inbox i where i.consumer = (select $1::text) and i.event_id = u.event_id offset 0)
    or exists (select from {{schema}}.outbox o
                where o.event_id = u.event_id and o.created_at < (select restored_until from {{schema}}.ledger_control) offset 0)

-- Compares archived events with the outbox rows that have the same ids.
-- $1 events, a JSON list from outbox_records.sql.
-- One row: the event_ids that the outbox lacks, and the event_id of one that differs, or ''. Index: outbox_pkey.
with record as materialized (
  select v ->> 'event_id' as event_id, to_jsonb(jsonb_populate_record(null::{{schema}}.outbox, v)) - 'shard' - 'xid' as v
    from jsonb_array_elements($1::text::jsonb) v
), there as (
  select r.event_id, r.v = to_jsonb(o) - 'shard' - 'xid' as same
    from record r
    join {{schema}}.outbox o on o.event_id = r.event_id
)
select array(select event_id from record except select event_id from there)::text, coalesce(min(event_id) filter (where not same), '') from there

-- Marks events as erased, and writes the audit row. Later consumers are spared only the events whose mark has a topic.
-- $1 the events as JSON, $2 actor, $3 subject, $4 reason, $5 detail as JSON. No rows. Index: erased_event_pkey.
with marked as (
  insert into {{schema}}.erased_event (event_id, topic, kafka_partition, kafka_offset, payload_hash)
  select event_id, case when hash is not null then topic end, kafka_partition, kafka_offset, decode(hash, 'hex')
    from jsonb_to_recordset($1::text::jsonb) e(event_id text, state text, topic text, kafka_partition integer, kafka_offset bigint, hash text)
   where state <> 'timer' -- it never was an event, and its writer may use the id again
      on conflict do nothing
)
insert into {{schema}}.audit (actor, action, subject, reason, detail) values ($2::text, 'erase', $3::text, $4::text, $5::text::jsonb)

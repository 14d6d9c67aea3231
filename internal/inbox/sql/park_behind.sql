-- Stores an event whose key is blocked, as the first statement of its transaction. No attempt counts. The lock prevents the
-- deletion of the key's row until the event is committed.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_id, $5 topic, $6 partition, $7 offset, $8
-- record time, $9 SHA-256 of the payload, $10 record key, $11 payload, $12 headers, $13 SHA-256 of columns.WaitKey.
-- One row: whether the event was stored, and whether its key is blocked. (false, true) means that the event has a row already.
-- Index: inbox_pkey, inbox_key_pkey.
with limits as materialized (
  select {{limits}}
), held as materialized (
  select 1
    from limits, {{schema}}.inbox_key k
   where k.consumer = $3::text and k.topic = $5::text and k.key_hash = $13::bytea
     for share of k
), blocked as (
  insert into {{schema}}.inbox
         (consumer, event_id, state, attempts, rounds,
          topic, kafka_partition, kafka_offset, record_time, payload_hash, record_key, payload, headers, key_hash, sequence)
  select $3::text, $4::text, 'blocked', 0, -1, -- one extra round, because the event has had no attempt yet
         $5::text, $6::integer, $7::bigint, $8::timestamptz, $9::bytea, $10::bytea, $11::bytea, $12::jsonb, $13::bytea,
         nextval('{{schema}}.inbox_sequence')
    from held
      on conflict do nothing
  returning 1
)
select exists (select from blocked), exists (select from held)

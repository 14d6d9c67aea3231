-- Stores a correction in its original's place among the waiting events, after correction_key.sql. With a key, the correction is blocked
-- until that key is released.
-- $1 consumer, $2 the id of the original's row, $3 hash of the key or null, $4 the correction's event_id, $5 topic, $6 partition,
-- $7 offset, $8 record time, $9 SHA-256 of the payload, $10 record key, $11 payload, $12 headers. Inserts nothing if the id is taken.
-- Index: inbox_pkey.
insert into {{schema}}.inbox
       (consumer, event_id, state, due_at, attempts, rounds, key_hash, sequence,
        topic, kafka_partition, kafka_offset, record_time, payload_hash, record_key, payload, headers)
select consumer, $4::text, case when $3::bytea is null then 'parked' else 'blocked' end, case when $3::bytea is null then {{schema}}.clock() end,
       0, -1, -- one extra round, because the event has had no attempt yet
       $3::bytea, coalesce(sequence, nextval('{{schema}}.inbox_sequence')),
       $5::text, $6::integer, $7::bigint, $8::timestamptz, $9::bytea, $10::bytea, $11::bytea, $12::jsonb
  from {{schema}}.inbox
 where consumer = (select $1::text) and event_id = $2::text
    on conflict do nothing

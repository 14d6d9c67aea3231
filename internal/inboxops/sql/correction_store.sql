-- Stores a correction in its original's place among the waiting events, after refill_keys.sql. With a key, the correction is blocked
-- until that key is released.
-- $1 consumer, $2 the id of the original's row, $3 the correction's event_id, $4 its payload, $5 SHA-256 of that, $6 its headers,
-- $7 hash of the key or null. Inserts nothing if the id is taken. Index: inbox_pkey.
insert into {{schema}}.inbox
       (consumer, event_id, state, due_at, attempts, rounds, topic, record_time, payload_hash, record_key, payload, headers, key_hash, sequence)
select consumer, $3::text, case when $7::bytea is null then 'parked' else 'blocked' end, case when $7::bytea is null then {{schema}}.clock() end,
       0, -1, -- one extra round, because the event has had no attempt yet
       topic, record_time, $5::bytea, record_key, $4::bytea, $6::jsonb, $7::bytea, coalesce(sequence, nextval('{{schema}}.inbox_sequence'))
  from {{schema}}.inbox
 where consumer = (select $1::text) and event_id = $2::text
    on conflict do nothing

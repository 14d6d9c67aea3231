-- Stores a failed event, as the first statement of its transaction. The first event of a key creates the key's row and is parked.
-- Later events are blocked, under a lock that prevents the deletion of the key's row.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_id, $5 attempts, $6 error class, $7 first
-- error, $8 last error, $9 stack, $10 fingerprint, $11 topic, $12 partition, $13 offset, $14 record time, $15 SHA-256 of the
-- payload, $16 record key, $17 payload, $18 headers, $19 milliseconds until it is due, $20 SHA-256 of the record key, null if
-- nothing is to wait for it.
-- One row: the event's state (null if it had a row already), and whether the key's row was created or locked. If not, the key's
-- row changed concurrently: run again. Index: inbox_pkey, inbox_key_pkey.
with limits as materialized (
  select {{limits}}
), fresh as (
  insert into {{schema}}.inbox_key (consumer, topic, key_hash)
  select $3::text, $11::text, $20::bytea from limits where $20::bytea is not null
      on conflict do nothing
  returning 1
), held as materialized (
  select 1
    from {{schema}}.inbox_key k
   where k.consumer = $3::text and k.topic = $11::text and k.key_hash = $20::bytea and not exists (select from fresh)
     for share
), place as materialized (
  select 'parked' as state, {{schema}}.clock() + $19::bigint * interval '1 millisecond' as due_at
    from limits
   where $20::bytea is null or exists (select from fresh)
  union all
  select 'blocked', null from held
), parked as (
  insert into {{schema}}.inbox
         (consumer, event_id, state, due_at, attempts, error_class, first_error, last_error, stack, fingerprint,
          topic, kafka_partition, kafka_offset, record_time, payload_hash, record_key, payload, headers, key_hash, sequence)
  select $3::text, $4::text, place.state, place.due_at, $5::integer, $6::text, $7::text, $8::text, nullif($9::text, ''), $10::text,
         $11::text, $12::integer, $13::bigint, $14::timestamptz, $15::bytea, $16::bytea, $17::bytea, $18::jsonb, $20::bytea,
         nextval('{{schema}}.inbox_sequence')
    from place
      on conflict do nothing
  returning state
)
select (select state from parked), exists (select from place)

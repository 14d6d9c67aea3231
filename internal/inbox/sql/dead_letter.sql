-- Stores a dead letter, as the first statement of its transaction. The sequence keeps the order of failures for a replay.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_id, $5 attempts, $6 error class, $7 first
-- error, $8 last error, $9 stack, $10 fingerprint, $11 topic, $12 partition, $13 offset, $14 record time, $15 SHA-256 of the payload,
-- $16 record key, $17 payload, $18 headers. Rows: the column deaths, or none if the event has a row already. Index: inbox_pkey.
with limits as materialized (
  select {{limits}}
)
insert into {{schema}}.inbox
       (consumer, event_id, state, attempts, deaths, error_class, first_error, last_error, stack, fingerprint,
        topic, kafka_partition, kafka_offset, record_time, payload_hash, record_key, payload, headers, sequence)
select $3::text, $4::text, 'dead', $5::integer, 1, $6::text, $7::text, $8::text, nullif($9::text, ''), $10::text,
       $11::text, $12::integer, $13::bigint, $14::timestamptz, $15::bytea, $16::bytea, $17::bytea, $18::jsonb,
       nextval('{{schema}}.inbox_sequence')
  from limits
    on conflict do nothing
returning deaths

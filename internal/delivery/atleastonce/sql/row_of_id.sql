-- Compares a record with the inbox row that has its id.
-- $1 consumer, $2 event_id, $3 topic, $4 SHA-256 of the payload, $5 partition and $6 offset, or null.
-- Rows: none without a row. Otherwise whether topic and payload are the same, whether the offset is, whether the row is an erased
-- event's of that topic, and whether it waits. Index: inbox_pkey.
select topic = $3::text and payload_hash = $4::bytea, (kafka_partition = $5::integer and kafka_offset = $6::bigint) is true,
       (topic = $3::text and headers -> 'millrace_erased' is not null), state in ('parked', 'blocked')
  from {{schema}}.inbox
 where consumer = (select $1::text) and event_id = $2::text

-- Lists the open skips of some types that name a Kafka record, in the order of the records.
-- $1 consumer, $2 topic, $3 types, $4 a snapshot that must include the row, or ''.
-- Rows: event_id, type, partition, offset, the record's time, SHA-256 of the payload. Index: inbox_skipped_idx.
select event_id, unrouted_type, kafka_partition, kafka_offset, record_time, payload_hash
  from {{schema}}.inbox
 where skip = 'open' and consumer = $1::text and topic = $2::text and unrouted_type = any($3::text[]) and kafka_offset is not null
   and pg_visible_in_snapshot(xid, nullif($4::text, '')::pg_snapshot) is not false
 order by kafka_partition, kafka_offset

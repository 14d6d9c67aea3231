-- Reads deliveries of one event that were not handled, the newest 1000.
-- $1 event_id. Rows: consumer, kind, topic, partition, offset, at, oldest first. Index: inbox_duplicate_event_idx.
select consumer, kind, topic, kafka_partition, kafka_offset, at
  from (select * from {{schema}}.inbox_duplicate where event_id = $1::text order by id desc limit 1000) d
 order by id

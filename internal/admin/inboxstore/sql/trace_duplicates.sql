-- Reads the newest deliveries of each event that were not handled. $1 event_ids, $2 most rows of each.
-- Rows: event_id, consumer, kind, topic, partition, offset, at, oldest first. Index: inbox_duplicate_event_idx.
select event_id, consumer, kind, topic, kafka_partition, kafka_offset, at
  from unnest($1::text[]) e(wanted)
 cross join lateral (
       select * from (select * from {{schema}}.inbox_duplicate where event_id = e.wanted offset 0) d order by id desc limit $2::integer) d
 order by id

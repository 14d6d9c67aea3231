-- Finds the last record of a partition that has a row with a derived id. No index has offsets, so it reads a limited number of rows.
-- $1 consumer, $2 topic, $3 partition, $4 the limit.
-- One row: the offset, -1 if there is none, or the highest bigint if the consumer has too many rows to tell. Index: inbox_pkey.
select case when count(*) > $4::integer then 9223372036854775807
            else coalesce(max(kafka_offset) filter (where topic = $2::text and kafka_partition = $3::integer), -1) end
  from (select topic, kafka_partition, kafka_offset from {{schema}}.inbox
         where consumer = (select $1::text) and event_id between 'derived:' and 'derived:~' order by event_id limit $4::integer + 1) derived

-- Says which of a consumer's inbox rows need no commit, because their records cannot come again. Those are the rows from before the
-- consumer began to read the topic under another id, once that is as long ago as the topic keeps records.
-- $1 consumer, $2 topic, $3 the cut-off time of inbox rows.
-- One row: a JSON object with that time for each such partition. Index: inbox_offset_pkey.
select coalesce(jsonb_object_agg(kafka_partition, recreated_at), '{}')::text
  from {{schema}}.inbox_offset
 where consumer = $1::text and topic = $2::text and recreated_at < $3::timestamptz

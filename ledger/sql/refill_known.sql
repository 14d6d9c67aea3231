-- The watermark of a refill, and whether a consumer was seen to read a topic.
-- $1 consumer, $2 topic, $3 an earlier watermark, '' = now. One row. Indexes: inbox_age_idx, retention_consumer_pkey.
select coalesce(nullif($3::text, '')::pg_snapshot, pg_current_snapshot())::text,
       exists (select from {{schema}}.inbox where consumer = $1::text and topic = $2::text)
       or exists (select from {{schema}}.retention_consumer where consumer = $1::text and topic = $2::text and witness is null)

-- Reads the offsets that a consumer has stored in a peer.
-- $1 consumer, $2 topic, $3 the topic's id.
-- One row: a JSON object with the next offset of each partition. Index: inbox_offset_pkey.
select coalesce(json_object_agg(kafka_partition, next_offset), '{}')::text
  from {{schema}}.inbox_offset o where consumer = $1::text and topic = $2::text and topic_id = $3::text

-- Records deliveries whose events had a row already, and says which of them came with another body.
-- $1 consumer. Arrays, an element an event: $2 event_ids, $3 topics, $4 partitions, $5 offsets, $6 SHA-256 of the payloads, $7
-- whether a row of another topic is another event's, so that nothing is recorded.
-- Rows: event_id, whether the bodies differ, the row's topic as in duplicate.sql; none for an event whose row was cleaned up just now.
-- Index: inbox_pkey.
with known as (
  select d.*, i.payload_hash is distinct from d.payload_hash as differs,
         case when i.failed_on = d.topic then d.topic else i.topic end as first_topic
    from unnest($2::text[], $3::text[], $4::integer[], $5::bigint[], $6::bytea[], $7::boolean[])
           as d(event_id, topic, kafka_partition, kafka_offset, payload_hash, per_topic)
   cross join lateral (select payload_hash, topic, headers ->> 'topic_poisoned' as failed_on from {{schema}}.inbox
                        where consumer = (select $1::text) and event_id = d.event_id offset 0) i
), recorded as (
  insert into {{schema}}.inbox_duplicate (consumer, event_id, kind, topic, kafka_partition, kafka_offset)
  select $1::text, event_id, case when differs then 'mismatch' else 'duplicate' end, topic, kafka_partition, kafka_offset from known
   where not per_topic or first_topic in ('', topic)
)
select event_id, differs, first_topic from known

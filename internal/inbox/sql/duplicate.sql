-- Records a delivery that is acknowledged because its event has a row already.
-- $1 consumer, $2 event_id, $3 topic, $4 partition, $5 offset, $6 SHA-256 of its payload. Rows: 1, whether the row is of the same
-- payload and the row's topic, or none if there is no row. The row of a poison message counts for its original's topic too.
-- Index: inbox_pkey.
with known as materialized (
  select payload_hash = $6::bytea as same, case when headers ->> 'topic_poisoned' = $3::text then $3::text else topic end as topic
    from {{schema}}.inbox
   where consumer = (select $1::text) and event_id = $2::text
), recorded as (
  insert into {{schema}}.inbox_duplicate (consumer, event_id, kind, topic, kafka_partition, kafka_offset)
  select $1::text, $2::text, case when same then 'duplicate' else 'mismatch' end, $3::text, $4::integer, $5::bigint
    from known
)
select same, topic from known

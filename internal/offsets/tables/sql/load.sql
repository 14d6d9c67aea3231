-- What the database knows about a consumer's partitions. $1 consumer, $2 topic, $3 the topic's id.
-- One row a partition, or one row with partition -1: id, incarnation, partition, next, began and purged offset (-1 = none).
-- Indexes: inbox_offset_pkey, inbox_purged_pkey.
with here as materialized (
  {{incarnation}}
), stored as materialized (
  select kafka_partition, topic_id, next_offset, began_at, recreated_at
    from {{schema}}.inbox_offset where consumer = $1::text and topic = $2::text
), purged as (
  select p.kafka_partition, max(p.below) as below
    from {{schema}}.inbox_purged p
    left join stored o using (kafka_partition)
   where p.consumer = $1::text and p.topic = $2::text
     -- A move to another cluster can keep the commits and change the topic's id. The purges under the stored id still count then.
     and (p.topic_id in ($3::text, o.topic_id) or p.topic_id = '' and o.recreated_at is null)
   group by 1
)
select i.id, here.incarnation, coalesce(kafka_partition, -1), coalesce(o.next_offset, -1), coalesce(o.began_at, -1), coalesce(p.below, -1)
  from here
 cross join {{schema}}.inbox_identity i
  left join ((select * from stored where topic_id = $3::text) o full join purged p using (kafka_partition)) on true

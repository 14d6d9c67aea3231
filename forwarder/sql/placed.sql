-- Lists where the newest sent events with a key have gone, to recognise their partitioner. It runs once in the life of an outbox.
-- It leaves out events that were sent to another topic, to one with its own partitioner, or before their topic got its number of partitions.
-- At most 50 rows: topic, key, partition or -1, confirmed partitions or 0. It looks at about 2,000 events.
-- Indexes: outbox_receipt_batch_pkey, outbox_shard_position_key, outbox_topic_pkey.
select o.topic, o.partition_key, r.kafka_partition, coalesce(t.partitions, 0)
  from {{schema}}.outbox_shard s
 cross join lateral (select * from {{schema}}.outbox_receipt_batch where shard = s.shard
                      order by bucket desc, id desc limit (select 256 / count(*) + 1 from {{schema}}.outbox_shard)) b
 cross join lateral (select * from unnest(b.positions, b.kafka_partitions) u (position, kafka_partition) order by position desc limit 8) r
 cross join lateral (select topic, partition_key from {{schema}}.outbox where shard = b.shard and position = r.position offset 0) o
  left join {{schema}}.outbox_topic t on t.topic = o.topic
 where o.partition_key is not null and b.topic is null
   and (t.topic is null or t.partitions > 1 and t.partitioner is null and b.sent_at >= t.confirmed_at)
 order by b.sent_at desc
 limit 50

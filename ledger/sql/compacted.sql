-- Follows classify.sql. Lists the events that a consumer lacks, and whose records a compacted topic may have removed.
-- One row: a JSON object by consumer, each an array of successor.Event with the topic. It reads the first receipt again, because
-- classify.sql gives a repaired event the offset of its copy. Indexes, of each listed event: outbox_pkey, outbox_receipt_batch_pkey.
, lacking as materialized (
  select r.consumer, e.sent_topic, e.event_id, e.shard, e.position, e.sent_at
    from read r join relayed e on e.n = r.n
   where r.state = '' and coalesce(r.heard, '') in ('', 'lost') and not r.forgotten and isfinite(e.sent_at)
     and e.relay in ('compacted', 'expired') and e.sent_topic in (select topic from places where compacted)
), described as (
  select e.consumer, e.sent_topic as topic, e.event_id as id, e.shard, e.position, floor(extract(epoch from e.sent_at) * 1000000)::bigint as sent_at,
         o.partition_key as key, b.partition, b."offset", o.deliver_at > o.created_at as scheduled,
         floor(extract(epoch from least(greatest(o.created_at, o.deliver_at, 'epoch'), e.sent_at)) * 1000000)::bigint as due_at
    from lacking e
   cross join lateral (select o.partition_key, o.created_at, o.deliver_at from {{schema}}.outbox o where o.event_id = e.event_id offset 0) o
   cross join lateral (
         select nullif(b.kafka_partitions[a.i], -1) as partition, nullif(b.kafka_offsets[a.i], -1) as "offset"
           from {{schema}}.outbox_receipt_batch b
          cross join lateral (select array_position(b.positions, e.position) as i) a
          where b.shard = e.shard and b.bucket = e.position >> 10 and a.i is not null
          order by b.id limit 1) b
)
select coalesce(json_object_agg(consumer, events), '{}')::text
  from (select consumer, json_agg(d order by position) as events from described d where key is not null group by consumer) c

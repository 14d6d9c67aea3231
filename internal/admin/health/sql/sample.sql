-- Follows a sample of events from the outbox to their consumers. It takes one position from each stride of a range, and every position
-- of a short range. A hash chooses it, so the sample has no rhythm and stays the same between readings. Parked events are left out.
-- $1 first positions of the ranges, $2 their ends, $3 their strides. Rows: stride, topic, when it was due, when it was sent or 0,
-- partition or -1, offset, consumers, when each received it, and when its finished wait in each inbox began and ended. Times are Unix seconds.
-- Indexes: outbox_shard_position_key, outbox_receipt_batch_pkey, outbox_parked_pkey, inbox_pkey.
with chosen as materialized (
  select stride, position
    from unnest($1::bigint[], $2::bigint[], $3::bigint[]) r(low, high, stride)
   cross join generate_series(low / stride, high / stride) n
   cross join lateral (select n * stride + (hashint8(n) & 2147483647) % stride as position) p
   where position >= low and position < high
), reader as materialized (
  select consumer, topic from {{schema}}.inbox_topic
), shard as materialized (
  select shard from {{schema}}.outbox_shard
)
select c.stride, o.topic, date_part('epoch', greatest(o.created_at, o.deliver_at)), coalesce(date_part('epoch', r.sent_at), 0),
       coalesce(r.kafka_partition, -1), coalesce(r.kafka_offset, -1), i.consumers, i.times, i.began, i.ended
  from chosen c
 cross join lateral (
       select o.* from shard s
        cross join lateral (
              select shard, event_id, topic, created_at, deliver_at from {{schema}}.outbox o
               where o.shard = s.shard and o.position = c.position limit 1) o
        limit 1) o
  left join lateral (
       select sent_at, kafka_partitions[array_position(positions, c.position)] as kafka_partition,
              kafka_offsets[array_position(positions, c.position)] as kafka_offset
         from {{schema}}.outbox_receipt_batch b
        where b.shard = o.shard and b.bucket = c.position >> 10 and c.position = any(positions) limit 1) r on true
 cross join lateral (
       select array_agg(k.consumer) as consumers, array_agg(date_part('epoch', i.created_at)) as times,
              array_agg(date_part('epoch', i.since)) filter (where i.waited) as began,
              array_agg(date_part('epoch', i.updated_at)) filter (where i.waited) as ended
         from reader k
        cross join lateral (
              select created_at, updated_at, coalesce(case when replays > 0 then {{replayed_at}} end, created_at) as since,
                     -- A closed dead letter no longer says when it died.
                     (state = 'dead' or state not in ('parked', 'blocked') and deaths <= replays) as waited
                from {{schema}}.inbox i where consumer = k.consumer and event_id = o.event_id limit 1) i
        where k.topic = o.topic) i
 where r.sent_at is not null or (select true from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = c.position) is null

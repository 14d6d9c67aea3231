-- Lists the picked events with their first receipts. Parameters: see repair_pick.sql, which comes first. Times are in microseconds.
-- Rows: event_id, shard, position, topic, found_at, left_out, key, scheduled, when it was due, and the receipt's partition, offset and
-- time. An event without a receipt has the highest time. Indexes, of each event: outbox_shard_position_key, outbox_receipt_batch_pkey.
select p.event_id, p.shard, p.position, p.topic, p.found_at, p.left_out, o.partition_key, (o.deliver_at > o.created_at) is true,
       floor(extract(epoch from least(greatest(o.created_at, o.deliver_at, 'epoch'), coalesce(r.sent_at, 'epoch'))) * 1000000)::bigint,
       r.partition, r."offset", coalesce(floor(extract(epoch from r.sent_at) * 1000000)::bigint, 9223372036854775807)
  from picked p
  left join lateral (select o.partition_key, o.created_at, o.deliver_at from {{schema}}.outbox o
                      where o.shard = p.shard and o.position = p.position offset 0) o on true
  left join lateral (
       select nullif(b.kafka_partitions[a.i], -1) as partition, nullif(b.kafka_offsets[a.i], -1) as "offset", b.sent_at
         from {{schema}}.outbox_receipt_batch b
        cross join lateral (select array_position(b.positions, p.position) as i) a
        where b.shard = p.shard and b.bucket = p.position >> 10 and a.i is not null
        order by b.id limit 1) r on isfinite(r.sent_at)
 order by p.shard, p.position

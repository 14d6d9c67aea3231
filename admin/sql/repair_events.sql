-- Lists the picked events with their first receipts. Parameters: see repair_pick.sql, which comes first. Times are in microseconds.
-- Rows: event_id, shard, position, topic, found_at, left_out, key, scheduled, when it was due, and the receipt's partition, offset and
-- time. An event without a receipt has the highest time. Indexes, of each event: outbox_shard_position_key, outbox_receipt_batch_pkey.
select p.event_id, p.shard, p.position, p.topic, p.found_at, p.left_out, o.partition_key, (o.deliver_at > o.created_at) is true, {{due_at}},
       r.partition, r."offset", coalesce(floor(extract(epoch from r.sent_at) * 1000000)::bigint, 9223372036854775807)
  from picked p
  left join lateral (select o.partition_key, o.created_at, o.deliver_at from {{schema}}.outbox o
                      where o.shard = p.shard and o.position = p.position offset 0) o on true
  left join lateral {{first_receipt}} r on isfinite(r.sent_at)
 order by p.shard, p.position

-- Counts events that are visible in the stored snapshot but neither sent nor parked. The count should be 0. It covers the highest
-- 1000 positions below each shard's frontier, without topics that have their own lane. No parameters. One row: events. Indexes:
-- outbox_shard_position_key, outbox_receipt_batch_pkey, outbox_parked_pkey.
select count(*)
  from {{schema}}.outbox_shard s
 cross join lateral (
       select o.shard, o.position, o.topic, o.xid from {{schema}}.outbox o
        where o.shard = s.shard and o.position <= s.frontier_position
        order by o.position desc limit 1000) o
 where pg_visible_in_snapshot(o.xid, s.frontier_snapshot)
   and (select true from {{schema}}.outbox_receipt_batch r where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any(r.positions) limit 1) is null
   and (select true from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = o.position) is null
   and (select true from {{schema}}.outbox_lane l where l.shard = o.shard and l.topic = o.topic) is null

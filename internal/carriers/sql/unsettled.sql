-- Finds the events that have neither a receipt nor a parked row; other statements continue this one. Such an event is beyond its shard's
-- frontier, or it committed after the frontier had passed it. A frontier that does not hold in this cluster counts as none.
-- No parameters. Indexes: outbox_shard_position_key, outbox_xid_position_idx, outbox_receipt_batch_pkey, outbox_parked_pkey.
with now as materialized (
  select pg_current_snapshot() as snapshot, {{schema}}.anchor() as anchor
), frontier as materialized (
  select s.shard, s.frontier_snapshot::text as snapshot,
         case when {{frontier_holds}} then s.frontier_position else 0 end as position
    from {{schema}}.outbox_shard s, now
), late as materialized (
  -- The transactions that a frontier's snapshot cannot see: the younger ones, and those that it lists as running.
  select f.snapshot, f.position, x.first, x.last
    from now, (select snapshot, max(position) as position from frontier where position > 0 group by snapshot) f
   cross join lateral (
         select pg_snapshot_xmax(f.snapshot::pg_snapshot) as first, pg_snapshot_xmax(now.snapshot) as last
          union all
         select xip, xip from pg_snapshot_xip(f.snapshot::pg_snapshot) xip) x
), candidate as materialized (
  select o.* from frontier f
   cross join lateral (
         select o.shard, o.position, o.topic, o.xid, o.created_at, o.deliver_at from {{schema}}.outbox o
          where o.shard = f.shard and o.position > f.position offset 0) o
   union all
  select o.* from late l
   cross join lateral (
         select o.shard, o.position, o.topic, o.xid, o.created_at, o.deliver_at from {{schema}}.outbox o
          where o.xid >= l.first and o.xid <= l.last and o.position <= l.position offset 0) o
    join frontier f on f.shard = o.shard and f.snapshot = l.snapshot and o.position <= f.position
), unsettled as materialized (
  select * from candidate c
   where (select true from {{schema}}.outbox_receipt_batch r
           where r.shard = c.shard and r.bucket = c.position >> 10 and c.position = any(r.positions) limit 1) is null
     and (select true from {{schema}}.outbox_parked p where p.shard = c.shard and p.position = c.position) is null
)

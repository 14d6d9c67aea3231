-- Counts the events of some topics that have no receipt. Like the outbox's totals, it looks beyond the frontiers, and for events
-- that committed after a frontier had passed them.
-- $1 topic text[], $2 and $3 bigint[]: microseconds since each topic's first and last Publish. Later events do not count.
-- Rows: topic, events that wait for a relay, events parked since the first Publish. Indexes: outbox_shard_position_key,
-- outbox_xid_position_idx, outbox_receipt_batch_pkey, outbox_parked_pkey.
with published as materialized (
  select topic, clock_timestamp() - first * interval '1 microsecond' as first, clock_timestamp() - last * interval '1 microsecond' as last
    from unnest($1::text[], $2::bigint[], $3::bigint[]) u (topic, first, last)
), frontier as materialized (
  select shard, frontier_snapshot, frontier_position from {{schema}}.outbox_shard
   union all
  select shard, frontier_snapshot, frontier_position from {{schema}}.outbox_lane where topic = any($1::text[])
), candidate as (
  select o.*
    from frontier f
   cross join lateral (
         select o.shard, o.position, o.topic, o.created_at from {{schema}}.outbox o
          where o.shard = f.shard and o.position > f.frontier_position offset 0) o
   union
  select o.shard, o.position, o.topic, o.created_at
    from (select pg_snapshot_xmin(frontier_snapshot) as xid from frontier where frontier_position > 0 order by 1 limit 1) oldest
   cross join lateral (
         select o.shard, o.position, o.topic, o.created_at, o.xid from {{schema}}.outbox o
          where o.xid >= oldest.xid and o.xid <= pg_snapshot_xmax(pg_current_snapshot()) offset 0) o
    join frontier f on f.shard = o.shard and not pg_visible_in_snapshot(o.xid, f.frontier_snapshot)
), unsent as (
  select c.topic, true as waits
    from candidate c
    join published t on t.topic = c.topic and c.created_at <= t.last
   where (select true from {{schema}}.outbox_receipt_batch r where r.shard = c.shard and r.bucket = c.position >> 10 and c.position = any(r.positions) limit 1) is null
     and (select true from {{schema}}.outbox_parked p where p.shard = c.shard and p.position = c.position) is null
   union all
  select p.topic, false
    from {{schema}}.outbox_parked p
    join published t on t.topic = p.topic and p.created_at >= t.first
   where p.state in ('retrying', 'blocked', 'quarantined')
)
select topic, count(*) filter (where waits), count(*) filter (where not waits) from unsent group by topic order by topic

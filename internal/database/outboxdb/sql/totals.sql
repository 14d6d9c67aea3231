-- Counts the events in each state exactly, with the age of the oldest. A waiting event is either beyond the frontier of its shard
-- or lane, or it committed after the frontier had passed it. Only those places are searched. Receipts and parked rows are looked
-- up one by one, because "not exists" might read all of them.
-- $1 whether to count the sent events. Rows: state, events, milliseconds or null. Indexes: outbox_shard_position_key, outbox_xid_position_idx,
-- outbox_receipt_batch_pkey, outbox_parked_pkey. Receipts and parked events are counted.
with shard as materialized (
  select s.shard, s.frontier_snapshot, s.frontier_position, coalesce(l.lease_until > {{schema}}.clock(), false) as live
    from {{schema}}.outbox_shard s
    left join {{schema}}.outbox_relay l on l.relay_id = s.relay_id
), lane as materialized (
  select shard, topic, frontier_snapshot, frontier_position, held from {{schema}}.outbox_lane
), late as materialized (
  -- Bounds at both ends have the planner expect few, whatever its statistics.
  select pg_snapshot_xmin(f.frontier_snapshot) as first, pg_snapshot_xmax(pg_current_snapshot()) as last
    from (select frontier_snapshot from shard where frontier_position > 0
           union all
          select frontier_snapshot from lane where frontier_position > 0) f
   order by 1 limit 1
), candidate as (
  select o.*
    from shard s
   cross join lateral (
         select o.shard, o.position, o.topic, o.created_at from {{schema}}.outbox o
          where o.shard = s.shard and o.position > s.frontier_position offset 0) o
   union all
  -- Each shard is read once, however many topics are held. "is true" keeps the list of topics a hashed filter instead of a join.
  select o.*
    from (select shard, min(frontier_position) as frontier_position from lane group by shard) lowest
    join shard s on s.shard = lowest.shard
   cross join lateral (
         select o.shard, o.position, o.topic, o.created_at from {{schema}}.outbox o
          where o.shard = s.shard and o.position > lowest.frontier_position and o.position <= s.frontier_position
            and (o.topic in (select distinct topic from lane)) is true offset 0) o
   where o.position > (select l.frontier_position from {{schema}}.outbox_lane l where l.shard = o.shard and l.topic = o.topic)
   union all
  select o.shard, o.position, o.topic, o.created_at
    from late
   cross join lateral (
         select o.shard, o.position, o.topic, o.created_at, o.xid from {{schema}}.outbox o
          where o.xid >= late.first and o.xid <= late.last and o.position <= (select max(frontier_position) from shard) offset 0) o
    join shard s on s.shard = o.shard
    left join lane on lane.shard = o.shard and lane.topic = o.topic
   where o.position <= least(lane.frontier_position, s.frontier_position)
     and not pg_visible_in_snapshot(o.xid, coalesce(lane.frontier_snapshot, s.frontier_snapshot))
), waiting as (
  select case when s.live and lane.held is not true then 'claimed' else 'pending' end as state, c.created_at
    from candidate c
    join shard s on s.shard = c.shard
    left join lane on lane.shard = c.shard and lane.topic = c.topic
   where (select true from {{schema}}.outbox_receipt_batch r where r.shard = c.shard and r.bucket = c.position >> 10 and c.position = any(r.positions) limit 1) is null
     and (select true from {{schema}}.outbox_parked p where p.shard = c.shard and p.position = c.position) is null
)
select state, count(*), (extract(epoch from {{schema}}.clock() - min(created_at)) * 1000)::bigint from waiting group by state
 union all
select p.state, count(*), (extract(epoch from {{schema}}.clock() - min(greatest(p.created_at, o.deliver_at))) * 1000)::bigint
  from {{schema}}.outbox_parked p
  left join lateral ( -- what was scheduled has been in its way only since it was due
       select o.deliver_at from {{schema}}.outbox o
        where p.state in ('retrying', 'blocked', 'quarantined') and o.shard = p.shard and o.position = p.position and o.deliver_at <= {{schema}}.clock() offset 0) o on true
 group by p.state
 union all
select 'sent', coalesce(sum(cardinality(positions)), 0)::bigint, null from {{schema}}.outbox_receipt_batch where $1::boolean

-- Counts pending events and finds the oldest, at a cost that depends neither on the size of the outbox nor on the held topics.
-- Pending events follow the frontier of a shard or a lane, so it misses the few late commits below. No index leads to a topic's
-- events, because writers would pay for it. The search therefore reads one page after each frontier, round after round, until it has
-- counted 100,000 pending events or skipped 16,000 others. It needs the settings of waitingPlanSQL in package metrics.
-- Counting 100,000 events takes about 100 ms, and 28 ms after a vacuum, when PostgreSQL need not visit each row.
-- No parameters. Rows: one, (count, age of the oldest in seconds or 0, whether lanes exist and none of their events was found).
-- Indexes: outbox_lane_pkey, outbox_shard_position_key, outbox_receipt_batch_pkey, outbox_parked_pkey.
with recursive lane as materialized (
  select s.shard, l.*
    from {{schema}}.outbox_shard s
   cross join lateral (
         select frontier_position, min(since) filter (where held and reason <> 'paused') as failing_since
           from (select frontier_position, since, held, reason from {{schema}}.outbox_lane where shard = s.shard order by topic limit 100) sample
          group by frontier_position order by frontier_position limit 4) l
), start as materialized (
  select shard, frontier_position from lane
   union
  select shard, frontier_position from {{schema}}.outbox_shard
), size as materialized (
  select greatest(16, 16000 / greatest(count(*), 1)) as events from start
), page(shard, after, upto, more, first, counted, skipped) as (
  -- Each range ends where the next one starts, so no event counts twice.
  select shard, frontier_position, lead(frontier_position, 1, 9223372036854775807) over (partition by shard order by frontier_position),
         true, null::bigint, 0::bigint, 0::bigint
    from start
   union all
  select p.shard, e.last, p.upto, e.n = (select events from size), w.positions[1],
         p.counted + sum(cardinality(w.positions)) over (), p.skipped + sum(e.n - cardinality(w.positions)) over ()
    from page p
   cross join lateral (
         select positions, cardinality(positions) as n, positions[cardinality(positions)] as last
           from (select array(select o.position from {{schema}}.outbox o
                               where o.shard = p.shard and o.position > p.after and o.position <= p.upto
                               order by o.position limit (select events from size)) as positions offset 0) a) e
   cross join lateral (
         select array(select unnest(r.positions) from {{schema}}.outbox_receipt_batch r
                       where r.shard = p.shard and r.bucket between e.positions[1] >> 10 and e.last >> 10
                       union all
                      select k.position from {{schema}}.outbox_parked k
                       where k.shard = p.shard and k.position between e.positions[1] and e.last) as positions offset 0) settled
   cross join lateral (
         select case when settled.positions = '{}' then e.positions
                     else array(select unnest(e.positions) except select unnest(settled.positions) order by 1) end as positions offset 0) w
   where p.more and p.counted < 100000 and p.skipped < 16000
)
select least(coalesce(max(counted), 0), 100000),
       coalesce(extract(epoch from {{schema}}.clock() - least(
         (select min((select o.created_at from {{schema}}.outbox o where o.shard = f.shard and o.position = f.first))
            from (select shard, min(first) as first from page group by shard) f),
         -- A search that ended early may have missed the event that its topic is held for. That event is older than the hold.
         case when max(skipped) >= 16000 then (select min(failing_since) from lane) end)), 0)::float8,
       exists (select from lane)
         and not exists (select from page p join {{schema}}.outbox_shard s on s.shard = p.shard where p.first <= s.frontier_position)
  from page

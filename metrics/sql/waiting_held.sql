-- Reads one page of each shard between its oldest lane and its frontier, about 16,000 events in all. It finds up to 32 pending events
-- a shard. It needs the settings of waitingPlanSQL.
-- $1 a JSON object with the position to continue after, by shard. A position beyond the frontier is from before a restore.
-- Rows: one for each shard with a lane, (shard, frontier, position to continue after, pending events, age of the oldest in seconds
-- or 0). Indexes: outbox_lane_pkey, outbox_shard_position_key, outbox_receipt_batch_pkey, outbox_parked_pkey.
with start as materialized (
  select s.shard, s.frontier_position as upto, greatest(16, 16000 / count(*) over ()) as events,
         greatest(l.lowest, case when c.after <= s.frontier_position then c.after end) as after
    from (select shard, min(frontier_position) as lowest from {{schema}}.outbox_lane group by shard) l
    join {{schema}}.outbox_shard s on s.shard = l.shard
    left join (select key::smallint as shard, value::bigint as after from json_each_text($1::text::json)) c on c.shard = s.shard
)
select s.shard, s.upto, coalesce(w.first - 1, page.last), w.n, coalesce(extract(epoch from {{schema}}.clock() - w.oldest), 0)::float8
  from start s
 cross join lateral (
       select coalesce((select o.position from {{schema}}.outbox o where o.shard = s.shard and o.position > s.after and o.position <= s.upto
                         order by o.position offset s.events - 1 limit 1), s.upto) as last offset 0) page
 cross join lateral (
       select count(*) as n, min(position) as first, min(created_at) as oldest
         from (select e.position, e.created_at
                 -- "is true" keeps the list of topics a hashed filter instead of a join.
                 from (select o.position, o.topic, o.created_at from {{schema}}.outbox o
                        where o.shard = s.shard and o.position > s.after and o.position <= page.last
                          and (o.topic in (select distinct topic from {{schema}}.outbox_lane)) is true
                        order by o.position offset 0) e
                where e.position > (select l.frontier_position from {{schema}}.outbox_lane l where l.shard = s.shard and l.topic = e.topic)
                  and (select true from {{schema}}.outbox_receipt_batch r
                        where r.shard = s.shard and r.bucket = e.position >> 10 and e.position = any(r.positions) limit 1) is null
                  and (select true from {{schema}}.outbox_parked p where p.shard = s.shard and p.position = e.position) is null
                order by e.position limit 32) pending) w

-- Finds how far the outbox had come at given times. No index leads from a time to an event, but positions grow with time, so this
-- bisects them. Any event in the upper half narrows the range, and the first shard usually has one.
-- $1 times in Unix seconds. Rows: for each time in order, the position after the last earlier event. Index: outbox_shard_position_key.
with recursive shard as materialized (
  select shard from {{schema}}.outbox_shard
), ends as materialized (
  select coalesce(min((select min(position) from {{schema}}.outbox o where o.shard = s.shard)), 0) as low,
         coalesce(max((select max(position) from {{schema}}.outbox o where o.shard = s.shard)) + 1, 0) as high
    from shard s
), search(at, low, high) as (
  select to_timestamp(at), low, high from unnest($1::bigint[]) at, ends
   union all
  select b.at, case when e.created_at < b.at then e.position + 1 else b.low end,
         case when e.created_at < b.at then b.high else coalesce(e.position, (b.low + b.high) / 2) end
    from search b
    left join lateral (
         select o.* from shard s
          cross join lateral (
                select position, created_at from {{schema}}.outbox o
                 where o.shard = s.shard and o.position >= (b.low + b.high) / 2 and o.position < b.high
                 order by position limit 1) o
          limit 1) e on true
   where b.low < b.high
)
select low from search where low >= high order by at

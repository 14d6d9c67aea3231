-- Finds where a page of events ends. It spans $3 positions, or more where they are sparse. A page takes all shards together, because
-- positions are the table's physical order.
-- $1 its first position, $2 the position at which it ends at the latest, $3 rows.
-- One row: JSON {shards, next, empty, small}. A small page has at most an eighth of $3 rows. Index: outbox_shard_position_key.
with shards as materialized (
  select shard, $3::bigint / 8 / count(*) over () as share from {{schema}}.outbox_shard
), ahead as (
  select min((select o.position from {{schema}}.outbox o
               where o.shard = s.shard and o.position >= $1::bigint and o.position < $2::bigint order by o.position limit 1)) as first,
         min((select o.position from {{schema}}.outbox o
               where o.shard = s.shard and o.position >= $1::bigint and o.position < $2::bigint order by o.position offset s.share limit 1)) as crowded
    from shards s
)
select json_build_object('shards', (select count(*) from shards), 'empty', first is null, 'small', crowded is null,
                         'next', case when crowded is not null then least(greatest(first + $3::bigint, crowded), $2::bigint) else $2::bigint end)::text
  from ahead

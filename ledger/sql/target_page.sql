-- The aggregates of a type that have events in a page of the outbox.
-- $1 aggregate type. The page's ranges: $2 shards, $3 first positions, $4 ends.
-- One row: a JSON array of ids. Index: outbox_shard_position_key.
select coalesce(json_agg(distinct o.aggregate_id), '[]')::text
  from unnest($2::smallint[], $3::bigint[], $4::bigint[]) g(shard, first, next)
 cross join lateral (
       select o.aggregate_type, o.aggregate_id from {{schema}}.outbox o where o.shard = g.shard and o.position >= g.first and o.position < g.next offset 0) o
 where o.aggregate_type = $1::text

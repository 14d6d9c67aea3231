-- The lowest position above another in the given shards: where a sweep continues.
-- $1 shards, $2 the other position. One row: position, null if there is none. Index: outbox_shard_position_key, one probe a shard.
select min((select min(o.position) from {{schema}}.outbox o where o.shard = f.shard and o.position > $2::bigint))
  from unnest($1::smallint[]) f(shard)

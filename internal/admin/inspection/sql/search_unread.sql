-- Tells how far back a search has come. $1 the position below which it continues.
-- One row: the last position that it has not read, or 0; when the newest such event was written, or null; all shards.
-- Index: outbox_shard_position_key.
select coalesce(max(o.position), 0), max(o.created_at), array_agg(s.shard)
  from {{schema}}.outbox_shard s
  left join lateral (
       select position, created_at from {{schema}}.outbox o where o.shard = s.shard and o.position < $1::bigint order by position desc limit 1) o on true

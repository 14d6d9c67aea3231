-- Tells how far back a search has come. $1 the position at which it continues.
-- One row: when the newest event that it has not read was written, or null. Index: outbox_shard_position_key.
select max((select created_at from {{schema}}.outbox o where o.shard = s.shard and o.position < $1::bigint order by position desc limit 1))
  from {{schema}}.outbox_shard s

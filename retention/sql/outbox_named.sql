  -- Selects some events as the page of outbox_verdict.sql.
  -- $4 shards and $5 positions. Index: outbox_shard_position_key.
  select o.*
    from unnest($4::smallint[], $5::bigint[]) k(shard, position)
   cross join lateral (select o.ctid as tid, o.* from {{schema}}.outbox o where o.shard = k.shard and o.position = k.position offset 0) o

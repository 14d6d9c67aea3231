  -- Selects a range of positions in all shards as the page of outbox_verdict.sql. One row more than $6 shows that it is too large.
  -- $4 position and $5 shard after which the range starts; $8 its last position. Index: outbox_shard_position_key.
  select o.*
    from generate_series(0, (select max(shard) from {{schema}}.outbox)) s(shard)
   cross join lateral (
         select o.ctid as tid, o.* from {{schema}}.outbox o
          where o.shard = s.shard and o.position >= $4::bigint + (s.shard <= $5::integer)::integer and o.position <= $8::bigint
         offset 0) o
   limit $6::integer + 1

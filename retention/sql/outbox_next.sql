  -- Selects the next events by position, which is their physical order. Ordering by shard would read and write a table page for
  -- each event.
  -- $4 position and $5 shard after which the page starts; $6 rows; $7 among how many positions. Index: outbox_shard_position_key.
  select o.*
    from (select min(n.position) as position
            from generate_series(0, (select max(shard) from {{schema}}.outbox)) s(shard)
           cross join lateral (
                 select o.position from {{schema}}.outbox o
                  where o.shard = s.shard and o.position >= $4::bigint + (s.shard <= $5::integer)::integer
                  order by o.position
                  limit 1) n) first
   cross join generate_series(0, (select max(shard) from {{schema}}.outbox)) s(shard)
   cross join lateral (
         select o.ctid as tid, o.* from {{schema}}.outbox o
          where o.shard = s.shard and o.position >= $4::bigint + (s.shard <= $5::integer)::integer and o.position < first.position + $7::bigint
          order by o.position
          limit $6::integer) o
   order by o.position, o.shard
   limit $6::integer

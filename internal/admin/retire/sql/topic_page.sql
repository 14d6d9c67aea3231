  -- Selects the next events of a topic as the page of outbox_verdict.sql.
  -- $4 shard and $5 position after which the page starts, $6 rows, $7 topic, $8 positions of further events. Index: outbox_shard_position_key.
  select o.ctid as tid, o.* from {{schema}}.outbox o
   where (o.shard, o.position) > ($4::smallint, $5::bigint) and (o.topic = $7::text or o.position = any($8::bigint[]))
   order by o.shard, o.position
   limit $6::integer

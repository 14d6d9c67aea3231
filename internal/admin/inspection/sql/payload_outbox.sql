-- Finds the events with the wanted bytes in a range of positions, the newest first. One bitmap for all shards reads each page once.
-- $1 to $5 as in filter_outbox.sql, $6 all shards, $7 first position, $8 last position, $9 most rows. Rows: event_id, position.
-- Index: outbox_shard_position_key.
select event_id, position
  from {{schema}}.outbox
 where shard = any($6::smallint[]) and position between $7::bigint and $8::bigint
   and case when {{outbox_filter}} then {{has_text payload}} end
 order by position + 0 desc
 limit $9::integer

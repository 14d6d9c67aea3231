-- Locates the next events of a topic's log in the outbox. $1 topic, $2 the first number.
-- Rows, in order: number, time of sending, shard and position. Those two are -1 for a deleted event.
select number, sent_at, coalesce((event).shard, -1), coalesce((event).position, -1)
  from {{schema}}.read_log($1::text, $2::bigint, 2000, 8 << 20, {{schema}}.anchor())
 order by number

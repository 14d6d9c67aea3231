-- Lists the next timers, due or not.
-- $1 time and $2 id of the last row of the previous page ($1 null = from the start), $3 limit.
-- Rows in the order of firing: id, time of the next try, the time now. Index: outbox_timer_next_idx.
select id, coalesce(retry_at, due_at), (select {{schema}}.clock())
  from {{schema}}.outbox_timer
 where (coalesce(retry_at, due_at), id) > (coalesce($1::timestamptz, '-infinity'), $2::bigint)
 order by coalesce(retry_at, due_at), id
 limit $3::int

-- Fires timers: see the function's comment in the migration.
-- $1 ids, $2 the id whose aggregate is waited for, or 0. Rows: id and error of each timer that remains; '' means busy.
select timer_id, coalesce(error, '') from {{schema}}.fire_timers($1::bigint[], $2::bigint)

-- Counts the timers. A timer is overdue a second after its time, because firing takes a moment.
-- No parameters. One row: waiting, overdue, those of the overdue whose event was refused, milliseconds that the oldest is overdue,
-- and the oldest refused timer with its error. Reads the whole table.
with now as materialized (select {{schema}}.clock() as at)
select count(*) filter (where not late), count(*) filter (where late), count(*) filter (where failures > 0),
       coalesce((extract(epoch from max(at - due_at) filter (where late)) * 1000)::bigint, 0),
       coalesce((select format('topic %s, type %s, key %s: %s', topic, event_type, key, last_error)
                   from {{schema}}.outbox_timer where failures > 0 order by due_at limit 1), '')
  from now, {{schema}}.outbox_timer, lateral (select due_at < at - interval '1 second' or failures > 0) l(late)

-- Counts the timers in each state. A timer is overdue a second after its time, because firing takes a moment.
-- $1 timers at most of each state (0 = all). One row: waiting, overdue, refused, and the seconds since the oldest overdue and the
-- oldest refused timer were due. Indexes: outbox_timer_next_idx, outbox_timer_refused_idx.
with now as materialized (
  select at, at - interval '1 second' as late from {{schema}}.clock() at
), waiting as (
  select from {{schema}}.outbox_timer where failures = 0 and coalesce(retry_at, due_at) >= (select late from now) limit nullif($1::integer, 0)
), overdue as materialized (
  select due_at from {{schema}}.outbox_timer where failures = 0 and coalesce(retry_at, due_at) < (select late from now)
   order by coalesce(retry_at, due_at) limit nullif($1::integer, 0)
), refused as materialized (
  select due_at from {{schema}}.outbox_timer where failures > 0 order by due_at limit nullif($1::integer, 0)
)
select (select count(*) from waiting), (select count(*) from overdue), (select count(*) from refused),
       coalesce(extract(epoch from at - (select min(due_at) from overdue)), 0)::float8,
       coalesce(extract(epoch from at - (select min(due_at) from refused)), 0)::float8
  from now

-- Lists replays, the unfinished first. The statements for the other kinds have the same parameters and columns.
-- $1 id (null = all), $2 most rows.
-- Rows: id, kind, state, subject, actor, reason, why it has stopped, whether a process drives it, events, events done, those of them that
-- failed again, those that were skipped, start.
-- Indexes: replay_event_pkey, job_halt_pkey; replay is read, which has one row for each job.
select r.id::text, 'replay', case when r.state = 'done' and h.cancel then 'cancelled' else r.state end,
       coalesce((select consumer from {{schema}}.replay_event where replay_id = r.id order by n limit 1), '')
         || case when e.several then ' and others' else '' end,
       r.actor, r.reason, coalesce(r.stop_reason, ''), coalesce(r.lease_until > {{schema}}.clock(), false), e.total, e.done, e.failed, e.skipped,
       r.created_at
  from (select * from {{schema}}.replay where id = coalesce($1::uuid, id) order by state = 'done', id desc limit $2::integer) r
  left join {{schema}}.job_halt h on h.job_id = r.id
 cross join lateral (
       select count(*) as total, count(result) filter (where detail is distinct from 'cancelled') as done, min(consumer) <> max(consumer) as several,
              count(*) filter (where result = 'failed') as failed,
              count(*) filter (where result = 'skipped' and detail is distinct from 'cancelled') as skipped
         from {{schema}}.replay_event where replay_id = r.id) e

-- Lists replays, the unfinished first. The statements for the other kinds have the same parameters and columns.
-- $1 id (null = all), $2 most rows.
-- Rows: id, kind, state, subject, actor, reason, why it has stopped, whether a process drives it, events, events done, those of them that
-- failed again, those that were skipped, start, those that are parked again. Only a Replayer collects results, so it looks up those that
-- are open.
-- Indexes: replay_event_pkey, inbox_pkey, job_halt_pkey; replay is read, which has one row for each job.
select r.id::text, 'replay', case when r.state = 'done' and h.cancel then 'cancelled' else r.state end,
       coalesce((select consumer from {{schema}}.replay_event where replay_id = r.id order by n limit 1), '')
         || case when n.several then ' and others' else '' end,
       r.actor, r.reason, coalesce(r.stop_reason, ''), coalesce(r.lease_until > {{schema}}.clock(), false), n.total, n.done,
       n.failed + late.failed, n.skipped, r.created_at, late.parked
  from (select * from {{schema}}.replay where id = coalesce($1::uuid, id) order by state = 'done', id desc limit $2::integer) r
  left join {{schema}}.job_halt h on h.job_id = r.id
 cross join lateral (
       select count(*) as total, count(result) filter (where detail is distinct from 'cancelled') as done, min(consumer) <> max(consumer) as several,
              count(*) filter (where result = 'failed') as failed, count(*) filter (where result = 'released') as released,
              count(*) filter (where result = 'skipped' and detail is distinct from 'cancelled') as skipped
         from {{schema}}.replay_event where replay_id = r.id) n
 cross join lateral (
       select count(*) filter (where i.deaths > e.deaths) as failed,
              count(*) filter (where i.deaths = e.deaths and i.state = 'parked' and i.rounds > 0) as parked
         from {{schema}}.replay_event e
        cross join lateral {{replayed_row}} i
        where n.released > 0 and e.replay_id = r.id and e.result = 'released') late

-- Reads a replay with the number of its events by result. Nobody collects results after a stop, so it looks up those that were open.
-- $1 replay_id. Rows: at most 1. Index: replay_pkey, replay_event_pkey, inbox_pkey, job_halt_pkey.
select r.id::text, r.state, r.filter, r.actor, r.reason, coalesce(r.override, ''), r.per_second, r.max_error_ratio,
       coalesce(r.stop_reason, ''), coalesce(r.lease_until > {{schema}}.clock(), false), r.created_at, r.updated_at,
       e.total, e.waiting, e.released - late.done - late.failed - late.skipped,
       e.done + late.done, e.failed + late.failed, e.skipped + late.skipped, e.quarantined,
       coalesce((select h.actor from {{schema}}.job_halt h where h.job_id = r.id and h.at = r.updated_at and r.state <> 'running'), ''),
       (select count(*) from {{schema}}.replay_event x
         where e.released > 0 and x.replay_id = r.id and x.result = 'released'
           and (select i.state = 'parked' and i.rounds > 0 and i.deaths = x.deaths from {{schema}}.inbox i where i.consumer = x.consumer and i.event_id = x.event_id))
  from {{schema}}.replay r
 cross join lateral (
   select count(*) as total, count(*) filter (where result is null) as waiting,
          count(*) filter (where result = 'released') as released, count(*) filter (where result = 'done') as done,
          count(*) filter (where result = 'failed') as failed, count(*) filter (where result = 'skipped') as skipped,
          count(*) filter (where result = 'skipped' and detail = 'quarantined') as quarantined
     from {{schema}}.replay_event
    where replay_id = r.id) e
 cross join lateral (
   select count(*) filter (where i.deaths > x.deaths) as failed, count(*) filter (where i.deaths <= x.deaths and {{took_effect}}) as done,
          count(*) filter (where i.deaths <= x.deaths and {{skipped}}) as skipped
     from {{schema}}.replay_event x
     join {{schema}}.inbox i on i.consumer = x.consumer and i.event_id = x.event_id
    where r.state <> 'running' and e.released > 0 and x.replay_id = r.id and x.result = 'released') late
 where r.id = $1::uuid

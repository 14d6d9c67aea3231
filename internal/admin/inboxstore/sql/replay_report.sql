-- Reads a replay with the number of its events by result. Only a Replayer collects results, so it looks up those that are open.
-- $1 replay_id. Rows: at most 1. Index: replay_pkey, replay_event_pkey, inbox_pkey, job_halt_pkey.
select r.id::text, r.state, r.filter, r.actor, r.reason, coalesce(r.override, ''), r.per_second, r.max_error_ratio,
       coalesce(r.stop_reason, ''), coalesce(r.lease_until > {{schema}}.clock(), false), r.created_at, r.updated_at,
       counted.total, counted.waiting, counted.released - late.done - late.failed - late.skipped,
       counted.done + late.done, counted.failed + late.failed, counted.skipped + late.skipped, counted.quarantined,
       coalesce((select h.actor from {{schema}}.job_halt h where h.job_id = r.id and h.at = r.updated_at and r.state <> 'running'), ''),
       (select count(*) from {{schema}}.replay_event e
         where counted.released > 0 and e.replay_id = r.id and e.result = 'released'
           and (select i.state = 'parked' and i.rounds > 0 and i.deaths = e.deaths from {{replayed_row}} i))
  from {{schema}}.replay r
 cross join lateral (
   select count(*) as total, count(*) filter (where result is null) as waiting,
          count(*) filter (where result = 'released') as released, count(*) filter (where result = 'done') as done,
          count(*) filter (where result = 'failed') as failed, count(*) filter (where result = 'skipped') as skipped,
          count(*) filter (where result = 'skipped' and detail = 'quarantined') as quarantined
     from {{schema}}.replay_event
    where replay_id = r.id) counted
 cross join lateral (
   select count(*) filter (where i.deaths > e.deaths) as failed, count(*) filter (where i.deaths <= e.deaths and {{took_effect}}) as done,
          count(*) filter (where i.deaths <= e.deaths and {{skipped}}) as skipped
     from {{schema}}.replay_event e
    cross join lateral {{replayed_row}} i
    where counted.released > 0 and e.replay_id = r.id and e.result = 'released') late
 where r.id = $1::uuid

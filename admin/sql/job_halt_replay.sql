-- Stops or cancels a replay; job_halt.sql follows. Ending the lease is the fence: the update waits for a release
-- in progress, and no later one succeeds. A cancelled replay skips the events that it has not released.
-- Parameters: see job_halt.sql. Indexes: replay_pkey, replay_event_pkey.
with job as (
  update {{schema}}.replay
     set state = case when $2::boolean then 'done' else 'stopped' end, lease_until = null, updated_at = {{schema}}.clock(),
         stop_reason = case when $2::boolean then 'cancelled' else 'stopped' end || ' by ' || $3::text || ': ' || $4::text
   where id = $1::uuid and (state = 'running' or state = 'stopped' and $2::boolean)
  returning id, updated_at as at
), skipped as (
  update {{schema}}.replay_event e set result = 'skipped', detail = 'cancelled', at = job.at
    from job where e.replay_id = job.id and e.result is null and $2::boolean
)

-- Records that a replay skips an event, because the event has changed since it was selected.
-- $1 replay_id, $2 n, $3 the end of the lease. Rows: why, or none if the lease was lost. Index: replay_event_pkey, inbox_pkey.
with held as materialized (
  select id from {{schema}}.replay where id = $1::uuid and state = 'running' and lease_until = $3::timestamptz for share
)
update {{schema}}.replay_event e
   set result = 'skipped', at = {{schema}}.clock(),
       detail = coalesce((select case when i.deaths <> e.deaths then 'replayed by somebody else' else 'is ' || i.state end
                            from {{schema}}.inbox i where i.consumer = e.consumer and i.event_id = e.event_id), 'unknown')
  from held
 where e.replay_id = held.id and e.n = $2::bigint and e.result is null
returning e.detail

-- Continues a replay that has stopped or waits for a pause, with an audit row. Earlier failures stop counting. Its released events
-- count as replayed now, so that a paused consumer takes them. The lease ends as in a stop, because its holder may have crashed.
-- $1 replay_id, $2 actor, $3 reason, $4 most failures as a share, 0 = as before. Rows affected: 1, or 0 if it neither has
-- stopped nor waits. Indexes: replay_pkey, replay_event_pkey, inbox_pkey.
with resumed as (
  update {{schema}}.replay r
     set state = 'running', stop_reason = null, lease_until = null, updated_at = {{schema}}.clock(),
         max_error_ratio = coalesce(nullif($4::float8, 0), max_error_ratio)
   where id = $1::uuid and (state = 'stopped' or state = 'running' and exists (
         select from {{schema}}.inbox_pause p
           join {{schema}}.replay_event e on e.replay_id = r.id and e.consumer = p.consumer
          where p.since > r.updated_at and (e.result is null or e.result = 'released')))
  returning id
), released as (
  update {{schema}}.inbox set updated_at = {{schema}}.clock()
   where (consumer, event_id) in (
         select i.consumer, i.event_id
           from resumed
           join {{schema}}.replay_event e on e.replay_id = resumed.id and e.result = 'released'
           join {{schema}}.inbox i on i.consumer = e.consumer and i.event_id = (select event_id from {{replayed_row}} r) and (i.state = 'parked') is true
          where e.consumer in (select consumer from {{schema}}.inbox_pause)
            for update of i skip locked)
)
insert into {{schema}}.audit (actor, action, subject, reason, detail)
select $2::text, 'inbox.replay.resume', 'replay/' || id, $3::text, jsonb_build_object('replay_id', id) from resumed

-- Begins a replay, with its audit row; its events follow in the same transaction.
-- $1 replay_id, $2 selection and limits as JSON, $3 actor, $4 reason, $5 override ('' = none), $6 events per second, $7 most
-- failures as a share. Index: replay_pkey.
with begun as (
  insert into {{schema}}.replay (id, state, filter, actor, reason, override, per_second, max_error_ratio)
  values ($1::uuid, 'running', $2::jsonb, $3::text, $4::text, nullif($5::text, ''), $6::float8, $7::float8)
  returning id, filter, override
)
insert into {{schema}}.audit (actor, action, subject, reason, detail)
select $3::text, 'inbox.replay.begin', 'replay/' || id, $4::text,
       jsonb_build_object('replay_id', id, 'selection', filter, 'override', override)
  from begun

-- Lists the latest replays; their ids grow with time. No parameters. Rows: id, state, actor, reason, start. Index: replay_pkey.
select r.id::text, state, actor, reason, created_at from {{schema}}.replay r order by r.id desc limit 5

-- Gives the lease on a replay back and sets the replay's state.
-- $1 replay_id, $2 the end of the lease, $3 new state, $4 why it stops ('' = it does not). Rows affected: 1, or 0 if the lease
-- was lost. Index: replay_pkey.
update {{schema}}.replay
   set lease_until = null, state = $3::text, stop_reason = nullif($4::text, ''),
       updated_at = case when state = $3::text then updated_at else {{schema}}.clock() end
 where id = $1::uuid and lease_until = $2::timestamptz

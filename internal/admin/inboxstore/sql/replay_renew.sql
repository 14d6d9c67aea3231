-- Renews the lease on a replay. The current end of the lease identifies its holder.
-- $1 replay_id, $2 the end of the lease, $3 its new length in ms. Rows: the new lease_until, or none if it was lost.
-- Index: replay_pkey.
update {{schema}}.replay
   set lease_until = {{schema}}.clock() + $3::bigint * interval '1 millisecond'
 where id = $1::uuid and state = 'running' and lease_until = $2::timestamptz
returning lease_until

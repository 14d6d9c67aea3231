-- Takes the lease on a replay, unless another process has it.
-- $1 replay_id, $2 length of the lease in ms. Rows: the new lease_until, or none. Index: replay_pkey.
update {{schema}}.replay
   set lease_until = {{schema}}.clock() + $2::bigint * interval '1 millisecond'
 where id = $1::uuid and state = 'running' and (lease_until is null or lease_until <= {{schema}}.clock())
returning lease_until

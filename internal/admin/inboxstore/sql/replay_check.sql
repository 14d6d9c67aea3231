-- Says whether a replay may continue.
-- $1 replay_id, $2 the end of the lease. Rows: the consumers that were paused after the replay began or was resumed; none if the lease
-- is lost, which is how a stop shows. Index: replay_pkey.
select array(select p.consumer from {{schema}}.inbox_pause p where p.since > r.updated_at)
  from {{schema}}.replay r
 where r.id = $1::uuid and r.state = 'running' and r.lease_until = $2::timestamptz

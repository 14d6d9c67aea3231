-- Records the release of an event, in the transaction that releases it. The number of deaths shows whether the event was replayed
-- elsewhere since the selection was frozen.
-- $1 replay_id, $2 n, $3 consumer, $4 event_id, $5 deaths, $6 the end of the lease. Rows affected: 1, or 0 if the event is not
-- what was selected, or the lease was lost. Index: inbox_pkey, replay_event_pkey.
-- The share lock is the fence: the next holder's claim waits for this transaction, and so sees what it has released.
with held as materialized (
  select id from {{schema}}.replay where id = $1::uuid and state = 'running' and lease_until = $6::timestamptz for share
), released as (
  update {{schema}}.inbox
     set replay_id = $1::uuid
   where consumer = (select $3::text) and event_id = $4::text and deaths = $5::integer and (state in ('parked', 'blocked')) is true
  returning event_id
)
update {{schema}}.replay_event e
   set result = 'released', at = {{schema}}.clock()
  from released, held
 where e.replay_id = held.id and e.n = $2::bigint and e.result is null

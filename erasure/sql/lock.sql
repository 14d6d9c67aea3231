-- Waits for the transactions that have called erased(), and makes later calls wait for this transaction. A frozen process loses the lock.
-- $1 lock limit as text with unit. One row. Index: none.
with limits as materialized (
  select set_config('lock_timeout', $1::text, true), set_config('idle_in_transaction_session_timeout', '10s', true)
)
select pg_advisory_xact_lock('{{schema}}.erased_event'::regclass::oid::integer, 0) from limits

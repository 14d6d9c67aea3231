-- Waits for the transactions that have called erased(), and makes later calls wait for this transaction. A frozen process loses the lock.
-- One row. Index: none.
with limits as materialized (select {{settings}})
select pg_advisory_xact_lock('{{schema}}.erased_event'::regclass::oid::integer, 0) from limits

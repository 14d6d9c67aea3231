-- Marks a run as failed because its counts do not add up, and drops the proof. The caller holds the lease.
-- $1 run_id, $2 report, $3 why. Index: primary keys.
with seen as (delete from {{schema}}.ledger_seen where run_id = $1::uuid), proof as (delete from {{schema}}.ledger_proof)
update {{schema}}.ledger_run set state = 'failed', report = $2::jsonb, error = $3::text, lease_until = null, updated_at = {{schema}}.clock() where id = $1::uuid

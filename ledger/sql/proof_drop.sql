-- Drops the proof, and all that a run has done on top of it. Without a floor, retention waits until the run has read everything.
-- $1 run_id. No rows. Index: primary keys; ledger_tally is read whole.
with proof as (delete from {{schema}}.ledger_proof),
     parts as (delete from {{schema}}.ledger_part where run_id = $1::uuid),
     seen as (delete from {{schema}}.ledger_seen where run_id = $1::uuid),
     findings as (delete from {{schema}}.ledger_finding where run_id = $1::uuid),
     tallies as (delete from {{schema}}.ledger_tally where run_id = $1::uuid),
     events as (delete from {{schema}}.ledger_exception where run_id = $1::uuid),
     operations as (delete from {{schema}}.ledger_operation where run_id = $1::uuid)
update {{schema}}.ledger_run set floor = null, plan = plan || '{"ready": false, "read": false, "base": null}' where id = $1::uuid

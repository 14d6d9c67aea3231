-- Takes back what a run has stored for a source, so that it can read the source whole.
-- $1 run_id, $2 source. No rows. Index: ledger_operation_pkey; ledger_tally is read whole.
with tallies as (delete from {{schema}}.ledger_tally where run_id = $1::uuid and source = $2::text)
delete from {{schema}}.ledger_operation where run_id = $1::uuid and source = $2::text

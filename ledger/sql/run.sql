-- Reads a run for the process that drives it.
-- $1 run_id. One row: snapshot, lsn, anchor, watermark, since, events_since, floor, plan, lease_until. Index: ledger_run_pkey.
select snapshot::text, lsn::text, anchor, watermark, since, events_since, floor, plan::text, lease_until from {{schema}}.ledger_run where id = $1::uuid

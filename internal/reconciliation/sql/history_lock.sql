-- Locks the newest run that is done. An explanation and the end of a run both begin with this, so each sees all of the other. It also
-- limits the time for which a frozen process keeps the lock.
-- No parameters. Rows: one, or none. Index: ledger_run_watermark_idx.
select {{settings}} from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1 for update

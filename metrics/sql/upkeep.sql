-- Says when reconciliation and retention last finished, in any process. No parameters.
-- One row: the newest finished run's watermark, whether it balanced, and the end of the last whole retention pass. Times are seconds
-- since 1970; null = never. Index: ledger_run_watermark_idx.
select extract(epoch from r.watermark)::float8, r.balanced,
       (select extract(epoch from succeeded_at)::float8 from {{schema}}.retention_control)
  from (select) one
  left join (select watermark, balanced from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1) r on true

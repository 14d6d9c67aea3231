-- The newest runs.
-- $1 rows. Rows: id, state, watermark, since, balanced, open findings, error, whether it is driven, created_at, updated_at. Index: ledger_run_watermark_idx.
select id::text, state, watermark, since, balanced, anomalies, coalesce(error, ''), state = 'running' and coalesce(lease_until > {{schema}}.clock(), false),
       created_at, updated_at
  from {{schema}}.ledger_run order by watermark desc limit $1::integer

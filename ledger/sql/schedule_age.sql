-- Says how long ago the newest run ended that compared these sources, targets and witnesses. After a restart it does not count, because retention
-- waits for a run under the current anchor.
-- $1 sources, targets and witnesses, as in a plan.
-- Rows: seconds, or none, also if that run has not ended. Index: ledger_run_watermark_idx.
select extract(epoch from {{schema}}.clock() - r.watermark)::double precision - coalesce((r.report ->> 'seconds')::double precision, 0)
  from (select * from {{schema}}.ledger_run
         where state <> 'abandoned' and plan @> $1::jsonb and watermark <= {{schema}}.clock() -- a later one comes from a wrong clock
         order by watermark desc limit 1) r
 where r.state <> 'running' and r.anchor = {{schema}}.anchor()

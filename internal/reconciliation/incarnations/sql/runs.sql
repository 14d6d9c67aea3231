-- Lists the runs that are done, from the newest one on that has stored incarnations. The run of an older program stores none.
-- No parameters. Rows: JSON, the oldest first. Index: ledger_run_watermark_idx.
select json_build_object('watermark', watermark, 'ended', updated_at,
                         'lives', plan -> 'lives', 'partitions', plan -> 'topics', 'ids', plan -> 'proof' -> 'topics')::text
  from {{schema}}.ledger_run
 where state = 'done'
   and watermark >= coalesce((select watermark from {{schema}}.ledger_run where state = 'done' and jsonb_typeof(plan -> 'lives') = 'array'
                               order by watermark desc limit 1), '-infinity')
 order by watermark

-- Reads where the partitions of a topic ended when the newest finished run began.
-- $1 topic. Rows: partition, its end, and the run's watermark. Index: ledger_run_watermark_idx.
select t.partition, t."end", r.watermark
  from (select watermark, report from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1) r
 cross join lateral jsonb_to_recordset(nullif(r.report -> 'topics', 'null')) t(topic text, partition integer, "end" bigint)
 where t.topic = $1::text

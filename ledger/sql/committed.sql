-- Reads the consumers' offsets at the start of the newest run that is done. Where that run has none, the consumer's start counts.
-- No parameters.
-- Rows: consumer, topic, partition, the first offset they had yet to read. Index: ledger_run_watermark_idx.
with known as materialized (
  select consumer, topic, gone, starts from {{schema}}.inbox_consumer
), offsets as (
  select c.consumer collate "C", c.topic collate "C", c.partition, c.next, 1 as rank
    from (select plan from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1) r
   cross join lateral jsonb_to_recordset(case jsonb_typeof(r.plan -> 'committed') when 'array' then r.plan -> 'committed' else '[]' end)
         c(consumer text, topic text, partition integer, next bigint)
   union all
  select consumer, topic, s.key::integer, s.value::bigint, 2 from known cross join lateral jsonb_each_text(starts) s
)
select distinct on (consumer, topic, partition) consumer, topic, partition, next
  from offsets
 where (consumer, topic) not in (select consumer, topic from known where gone)
 order by consumer, topic, partition, rank

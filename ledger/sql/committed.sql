-- Reads the consumers' offsets at the start of the newest run that is done. Where that run has none, the first explained loss
-- counts, so that it keeps its subject, and otherwise the consumer's start.
-- No parameters.
-- One JSON array of objects: consumer, topic, partition and next, the first offset that the consumer had not read.
-- Indexes: ledger_run_watermark_idx, ledger_explanation_pkey.
with known as materialized (
  select consumer, topic, gone, starts from {{schema}}.inbox_consumer
), offsets as (
  select c.consumer collate "C", c.topic collate "C", c.partition, c.next, 1 as rank
    from (select plan from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1) r
   cross join lateral jsonb_to_recordset(case jsonb_typeof(r.plan -> 'committed') when 'array' then r.plan -> 'committed' else '[]' end)
         c(consumer text, topic text, partition integer, next bigint)
   union all
  select consumer, topic, s.key::integer, greatest(s.value::bigint, explained.first), 2
    from known cross join lateral jsonb_each_text(starts) s
   cross join lateral (select min(split_part(e.subject, '/', -1)::bigint) as first from {{schema}}.ledger_explanation e
                        where e.kind = 'behind_log'
                          and e.subject = concat_ws('/', consumer, topic, s.key, split_part(e.subject, '/', -1))) explained
), chosen as (
  select distinct on (consumer, topic, partition) consumer, topic, partition, next
    from offsets
   where (consumer, topic) not in (select consumer, topic from known where gone)
   order by consumer, topic, partition, rank
)
select coalesce(json_agg(chosen), '[]') from chosen

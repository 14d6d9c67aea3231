-- Reads the consumers' offsets at the start of the newest run that is done. Where that run has none, the first explained loss
-- counts, so that it keeps its subject, and otherwise the consumer's start. A consumer with a cursor is older than the switch to
-- Kafka, so it starts at offset 0 of each partition.
-- $1 topics and $2 partitions of the run.
-- One JSON array of objects: consumer, topic, partition and next, the first offset that the consumer had not read.
-- Indexes: ledger_run_watermark_idx, ledger_explanation_pkey.
with known as materialized (
  select consumer, topic, gone, starts, {{schema}}.read_until(consumer, topic) is not null as has_cursor from {{schema}}.inbox_consumer
), starts as (
  select consumer, topic, s.key::integer as partition, s.value::bigint as next from known cross join lateral jsonb_each_text(starts) s
   union all
  select consumer, topic, p.partition, 0
    from known join unnest($1::text[], $2::integer[]) p(topic, partition) using (topic)
   where has_cursor
), offsets as (
  select c.consumer collate "C", c.topic collate "C", c.partition, c.next, 1 as rank
    from (select plan from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1) r
   cross join lateral jsonb_to_recordset(case jsonb_typeof(r.plan -> 'committed') when 'array' then r.plan -> 'committed' else '[]' end)
         c(consumer text, topic text, partition integer, next bigint)
   union all
  select consumer, topic, partition, greatest(next, explained.first), 2
    from starts
   cross join lateral (select min(split_part(e.subject, '/', -1)::bigint) as first from {{schema}}.ledger_explanation e
                        where e.kind = 'behind_log'
                          and e.subject = concat_ws('/', consumer, topic, partition, split_part(e.subject, '/', -1))) explained
), chosen as (
  select distinct on (consumer, topic, partition) consumer, topic, partition, next
    from offsets
   where (consumer, topic) not in (select consumer, topic from known where gone)
   order by consumer, topic, partition, rank
)
select coalesce(json_agg(chosen), '[]') from chosen

-- Records the time up to which events may be deleted, and the offsets up to which records were checked. It runs in the deleting
-- transaction.
-- $1 events created before may be gone. No rows. Indexes: ledger_run_watermark_idx, outbox_cleaned_pkey.
with proof as (
  select coalesce(report -> 'topics', plan -> 'topics') as topics, watermark
    from {{schema}}.ledger_run
   where state = 'done' and anchor = {{schema}}.anchor()
   order by watermark desc
   limit 1
), control as (
  -- Stop at the run's watermark: later events stay, and no run has checked later operations.
  update {{schema}}.ledger_control set cleaned_until = least($1::timestamptz, (select watermark from proof))
   where cleaned_until is null or cleaned_until < least($1::timestamptz, (select watermark from proof))
)
insert into {{schema}}.outbox_cleaned as c (topic, kafka_partition, judged_below)
select t.topic, t.partition, max(t."end")
  from proof cross join lateral jsonb_to_recordset(topics) t(topic text, partition integer, "end" bigint)
 where t.topic is not null and t.partition is not null and t."end" is not null
   -- A run in progress has found the partition recreated, and must check its records from the start.
   and (t.topic, t.partition) not in (
         select n.topic, n.partition
           from {{schema}}.ledger_run r
          cross join lateral jsonb_to_recordset(r.plan -> 'topics') n(topic text, partition integer, "end" bigint)
           join jsonb_to_recordset((select topics from proof)) o(topic text, partition integer, "end" bigint) using (topic, partition)
          where r.state = 'running' and n."end" < o."end")
 group by t.topic, t.partition
    on conflict (topic, kafka_partition) do update
   set judged_below = excluded.judged_below, xid = excluded.xid
 where c.judged_below < excluded.judged_below

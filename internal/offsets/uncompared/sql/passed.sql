-- Finds the events that a consumer awaits, although its group has committed past their records. It looks among the events that a run
-- has left unsettled. Without a run, it takes up to 20,000 of the last run's, and the later events among the newest 20,000.
-- $1 consumer, $2 topic, $3 run_id or '', $4 the commits by partition. For receipts without an offset: $5 the time until which
-- $6 has the ids of all uncommitted records. $7 most rows. Rows: event_id, the number of all such events.
-- Indexes: outbox_shard_position_key and primary keys, with the settings of by_index.
with run as materialized (
  select id, watermark from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1
), top as materialized (
  select max((select max(o.position) from {{schema}}.outbox o where o.shard = s.shard)) as position from {{schema}}.outbox_shard s
), candidate as materialized (
  (select shard, position from {{schema}}.ledger_exception
    where run_id = coalesce(nullif($3::text, '')::uuid, (select id from run)) and not tallied
    order by position desc limit case when $3::text = '' then 20000 end)
  union
  select s.shard, o.position
    from {{schema}}.outbox_shard s
   cross join lateral (select position, created_at from {{schema}}.outbox o where o.shard = s.shard and o.position > (select position - 20000 from top) offset 0) o
   where $3::text = '' and o.created_at >= coalesce((select watermark from run), '-infinity')
), lacking as materialized (
  -- Consumers know a copy that adopt wrote by the event_id in its metadata. An older event may have had its inbox row.
  select o.*
    from candidate c
   cross join lateral (
         select shard, position, event_id, coalesce(metadata ->> 'event_id', event_id) as known_as, topic, created_at from {{schema}}.outbox o
          where o.shard = c.shard and o.position = c.position offset 0) o
   where o.topic = $2::text and o.created_at >= (select greatest(consumed_until, restored_until, '-infinity') from {{schema}}.ledger_control)
     and (select true from {{schema}}.inbox i
           where i.consumer = (select $1::text) and i.event_id between o.known_as and o.known_as order by i.event_id) is null
), bound as materialized (
  select waived_until, new_at, starts from {{schema}}.inbox_consumer where consumer = $1::text and topic = $2::text
)
select e.event_id, count(*) over ()
  from lacking e
 cross join lateral (
       select b.topic, b.sent_at, b.kafka_partitions[i] as partition, b.kafka_offsets[i] as "offset"
         from {{schema}}.outbox_receipt_batch b, array_position(b.positions, e.position) i
        where b.shard = e.shard and b.bucket = e.position >> 10 and i is not null limit 1) r
  left join bound on true
 where coalesce(r.topic, e.topic) = $2::text
   and case when r."offset" >= 0 then r."offset" < ($4::bigint[])[r.partition + 1]
            else r.sent_at < $5::timestamptz and e.known_as not in (select unnest($6::text[])) end
   and (r.sent_at <= waived_until) is not true and not {{schema}}.before_start(new_at, starts, r.sent_at, r.partition, r."offset")
   and not exists (select from {{schema}}.ledger_current f where f.kind = 'missing_in_topic' and f.subject = e.event_id offset 0)
 order by e.position
 limit $7::integer

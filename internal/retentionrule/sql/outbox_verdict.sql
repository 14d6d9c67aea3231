-- Gives each event a verdict: '' allows deleting it, and any other value is the reason to keep it. The caller fills in the page of
-- events. outboxLookSQL and outbox_delete.sql continue this statement and describe $1 to $3.
-- Each reason is one set for the whole page, read by ranges. Only the inbox is probed for each event.
-- $1 to $3 as there.
with proof as materialized (
  select id, snapshot, watermark, case when not whole then events_since end as events_since,
         plan -> 'consumers' as consumers, coalesce(plan -> 'witnesses', '[]') as witnesses,
         plan -> 'topics' as partitions, plan -> 'proof' -> 'readers' as readers, events_since as counted_since
    from {{schema}}.ledger_run
   where state = 'done' and anchor = (select {{schema}}.anchor())
   order by watermark desc
   limit 1
), pair as materialized (
  -- A reconciliation may have been given consumers that have left no trace.
  select consumer, topic, c.witness is not null as outside, coalesce(c.waived_until, t.retired_at) as waived_until, c.new_at, c.starts
    from {{schema}}.inbox_consumer c
    full join (select distinct c.name collate "C" as consumer, t.topic collate "C" as topic, true as named
                 from proof cross join lateral jsonb_to_recordset(proof.consumers) c(name text, topics jsonb)
                cross join lateral jsonb_array_elements_text(c.topics) t(topic)) n using (consumer, topic)
    left join {{schema}}.retention_topic t using (topic)
   where c.awaited or n.named and c.gone is not true
), page as materialized (
  -- Consumers know a copy that adopt wrote by the event_id in its metadata.
  select o.tid, o.shard, o.position, o.topic, o.xid, o.created_at, o.created_at >= $1::timestamptz as young,
         coalesce(octet_length(o.payload), 0) as bytes, coalesce(o.metadata ->> 'event_id', o.event_id) as known_as,
         {{poison}} as poison
    from ({{page}}) o
), bucket as materialized (
  select shard, position >> 10 as bucket, min(position) as first, max(position) as last from page where not young group by 1, 2
), receipts as materialized (
  -- A reconciliation can only look for Kafka's records. The receipts of another broker have the offset -1.
  select b.* from bucket k
   cross join lateral (
         select b.ctid as tid, b.shard, b.positions, b.kafka_partitions, b.kafka_offsets, b.xid, b.topic, b.sent_at,
                {{other_broker}} and 0 <= any(b.kafka_offsets) as has_offset
           from {{schema}}.outbox_receipt_batch b
          where b.shard = k.shard and b.bucket = k.bucket and k.first <= any(b.positions) and k.last >= any(b.positions) offset 0) b
), sent as materialized (
  -- A full join is never a nested loop, whatever the planner expects of two lists without statistics.
  select o.*, r.xid as first, coalesce(r.topic, o.topic) as sent_to, r.sent_at, r.kafka_partition, r.kafka_offset,
         not {{other_broker}} or r.has_offset is true as record
    from page o
    full join (select distinct on (u.position, b.shard) b.shard, u.*, b.xid, b.topic, b.sent_at, b.has_offset
                 from receipts b
                cross join lateral unnest(b.positions, b.kafka_partitions, b.kafka_offsets) u(position, kafka_partition, kafka_offset)
                order by u.position, b.shard, b.xid) r on r.shard = o.shard and r.position = o.position
), parked as materialized (
  select p.* from bucket k
   cross join lateral (
         select p.shard, p.position, p.state, p.updated_at from {{schema}}.outbox_parked p
          where p.shard = k.shard and p.position between k.first and k.last offset 0) p
), resent as materialized (
  -- A duplicate is recognised by inbox rows as old as the first arrival, so they must stay longer.
  select e.* from bucket k
   cross join lateral (
         select e.shard, e.position from {{schema}}.ledger_resend e
          where e.shard = k.shard and e.position between k.first and k.last and e.result = 'sent' and e.sent_at >= $3::timestamptz offset 0) e
), checked as materialized (
  -- Use the newest run with the current anchor that checked an event. Only a whole run checks events from before its events_since.
  select e.*, proof.snapshot as newest,
         case when proof.events_since > e.created_at then earlier.id else proof.id end as run_id,
         case when proof.events_since > e.created_at then earlier.snapshot else proof.snapshot end as snapshot
    from sent e
    left join proof on true
    left join lateral (
         select l.id, l.snapshot from {{schema}}.ledger_run l
          where proof.events_since > e.created_at and l.state = 'done' and l.anchor = (select {{schema}}.anchor())
            and l.watermark <= proof.watermark and (l.whole or l.events_since is null or l.events_since <= e.created_at)
          order by l.watermark desc
          limit 1) earlier on true
   where e.tid is not null
), flagged as materialized (
  select f.* from (select distinct run_id from checked) r
   cross join bucket k
   cross join lateral (
         select f.run_id, f.shard, f.position from {{schema}}.ledger_finding f
          where f.run_id = r.run_id and f.shard = k.shard and f.position between k.first and k.last and f.state = 'open'
            and not exists (select from {{schema}}.ledger_explanation e
                             where e.kind = f.kind and e.subject = f.subject and coalesce(f.event_id = e.event_id, true))
          order by f.position offset 0) f
), still_open as materialized (
  -- A run from before the history has dropped a finding whose evidence had expired.
  select f.* from bucket k
   cross join lateral (
         select f.shard, f.position from {{schema}}.ledger_current f
          where f.shard = k.shard and f.position between k.first and k.last and f.state = 'open' offset 0) f
), compacted as materialized (
  -- Only a run knows whether a consumer has a later event in place of a compacted one. The proof lists the events that are not settled.
  select e.tid, r.consumer,
         not exists (select from {{schema}}.ledger_exception x
                      where x.run_id = r.id and x.position = e.position and x.shard = e.shard and not x.tallied offset 0) as settled
    from (select proof.id, proof.counted_since, r.consumer, r.topic
            from proof cross join lateral jsonb_to_recordset(nullif(proof.readers, 'null')) r(consumer text, topic text, forgotten boolean)
           where r.forgotten is not true and proof.id = (select run_id from {{schema}}.ledger_proof)
             and proof.partitions @> jsonb_build_array(jsonb_build_object('topic', r.topic, 'compacted', true)) offset 0) r
    join sent e on e.sent_to = r.topic
   where e.record and e.first is not null and not e.young and coalesce(e.created_at >= r.counted_since, true)
), awaited as materialized (
  select * from (
    select e.tid,
           -- An event handled long before its receipt was sent twice. The old inbox row must stay to recognise the duplicate.
           (e.sent_at >= $3::timestamptz and i.updated_at < e.sent_at - interval '1 hour') is true as copied,
           coalesce(e.sent_at > e.waived_until, true) and i.owed as owed,
           coalesce(e.sent_at > e.waived_until, true)
           and coalesce(i.state not in ('done', 'discarded', 'superseded'),
                        -- A restored event shares its transaction with its receipt. It was consumed, but its inbox rows may be gone.
                        (e.xid = e.first and e.created_at < (select restored_until from {{schema}}.ledger_control)) is not true
                        and not {{schema}}.before_start(e.new_at, e.starts, e.sent_at, e.kafka_partition, e.kafka_offset)
                        and (e.tid, e.consumer) not in (select tid, consumer from compacted where settled)) as unfinished
      from (-- In this order, one probe after the other reads the same pages.
            select e.*, pair.consumer, pair.waived_until, pair.new_at, pair.starts
              from sent e join pair on pair.topic = e.sent_to and not pair.outside
             where e.first is not null and not e.young
             order by e.position offset 0) e
      left join lateral (
           select i.state, i.updated_at, {{owed}} as owed
             from {{schema}}.inbox i where i.consumer = e.consumer and i.event_id = e.known_as offset 0) i on true) a
   where copied or unfinished or owed
), reader as materialized (
  -- Unlike pair, this has the forgotten consumers.
  select consumer, topic from {{schema}}.inbox_consumer where has_rows
), poisoned as materialized (
  -- PoisonQueue has acked the original, and the log has only ids. So this row is all that is left of the event, even after a switch to
  -- Kafka. An erased one stays too, because a later reader would start after the gap.
  select e.tid
    from sent e
   where e.poison and not e.young
     and e.sent_at <= (select case when {{schema}}.broker() = 'postgres' then 'infinity' else {{schema}}.log_closed_at() end)
     and not exists (select from {{schema}}.retention_topic t where t.topic = e.sent_to and t.retired_at >= e.sent_at offset 0)
     and (e.xid = e.first and e.created_at < (select restored_until from {{schema}}.ledger_control)) is not true
     and not exists (select from reader r
                      cross join lateral (select {{took_effect}} or i.state in ('discarded', 'superseded') as finished
                                            from {{schema}}.inbox i where i.consumer = r.consumer and i.event_id = e.known_as offset 0) i
                      where r.topic = e.sent_to and i.finished offset 0)
), served as materialized (
  -- Until when each topic has had a consumer. A topic that was forgotten once needs none, such as one with only listeners.
  select topic, case when gone then waived_until else 'infinity' end as until from {{schema}}.inbox_consumer
   union all
  select topic, 'infinity' from {{schema}}.retention_topic where retired_at is not null
), unread as materialized (
  -- The row is also the only copy of any other event that went through PostgreSQL, except the record of a dead letter.
  select e.tid
    from sent e
   where not e.young and not e.poison and e.known_as not like {{dead_letter_id}}
     and e.sent_at <= (select case when {{schema}}.broker() = 'postgres' then 'infinity' else {{schema}}.log_closed_at() end)
     and not exists (select from served s where s.topic = e.sent_to and s.until >= e.sent_at)
     and (e.xid = e.first and e.created_at < (select restored_until from {{schema}}.ledger_control)) is not true
), vouched as materialized (
  -- Only runs know what a reader outside this database has done. The run that checked an event must vouch for the reader. The newest
  -- run must vouch too, and still be the proof, because only the proof keeps its exceptions.
  select r.id as run_id, v.consumer, v.topic
    from {{schema}}.ledger_proof p
    join {{schema}}.ledger_run newest on newest.id = p.run_id and newest.id = (select id from proof)
    join {{schema}}.ledger_run r on r.id in (select run_id from checked)
   cross join lateral jsonb_to_recordset(r.vouched) v(consumer text, topic text)
   where newest.vouched @> jsonb_build_array(to_jsonb(v))
), awaited_outside as materialized (
  select e.tid
    from checked e join pair on pair.topic = e.sent_to and pair.outside
   where e.first is not null and not e.young and coalesce(e.sent_at > pair.waived_until, true)
     and (((e.run_id, pair.consumer, pair.topic) in (table vouched)) is not true
          or exists (select from {{schema}}.ledger_exception x
                      where x.run_id = (select id from proof) and x.position = e.position and x.shard = e.shard and not x.tallied
                        and (x.outside is null or x.outside -> pair.consumer is not null) offset 0))
), judged as materialized (
  select e.tid, e.shard, e.position, e.bytes, e.young,
         case when e.young then 'too_young'
              when (e.shard, e.position) in (select shard, position from parked where state <> 'discarded')
                or e.first is null and (e.shard, e.position) not in (select shard, position from parked) then 'unsettled'
              when (e.shard, e.position) in (select shard, position from parked where updated_at >= $2::timestamptz union all table resent)
                or e.tid in (select tid from awaited where copied) then 'too_young'
              when e.record and pg_visible_in_snapshot(e.xid, e.newest) is not true then 'unreconciled'
              when e.record and pg_visible_in_snapshot(e.xid, e.snapshot) is not true then 'unreconciled'
              when e.record and e.first is not null and pg_visible_in_snapshot(e.first, e.snapshot) is not true then 'unreconciled'
              when e.record and not (select witnesses @> {{witnesses}} from proof) then 'unreconciled'
              when (e.run_id, e.shard, e.position) in (table flagged) or (e.shard, e.position) in (table still_open) then 'flagged'
              when e.tid in (select tid from awaited where unfinished union all table awaited_outside) then 'not_consumed'
              when e.tid in (select tid from awaited where owed) then 'skipped'
              when e.tid in (table poisoned) then 'poisoned'
              when e.tid in (table unread) then 'unread'
              -- A run must see that this event is finished, or the compacted events of its key would wait for ever.
              when e.tid in (select tid from compacted where not settled) then 'unreconciled'
              else '' end as verdict
    from checked e
)

-- Gives each event a verdict: '' allows deleting it, and any other value is the reason to keep it. The caller fills in the page of
-- events. outbox_look.sql and outbox_delete.sql continue this statement and describe $1 to $3.
-- $1 to $3 as there.
with proof as materialized (
  select id, snapshot, watermark, plan from {{schema}}.ledger_run
   where state = 'done' and anchor = (select {{schema}}.anchor())
   order by watermark desc
   limit 1
), pair as materialized (
  -- If a forgotten consumer returned, only events sent after it was forgotten are kept for it.
  select known.consumer, known.topic, f.forgotten_at
    from (select consumer, topic from {{schema}}.inbox_topic union select consumer, topic from {{schema}}.retention_consumer
          union select c.name, t.topic
            from proof cross join lateral jsonb_to_recordset(proof.plan -> 'consumers') c(name text, topics jsonb)
           cross join lateral jsonb_array_elements_text(c.topics) t(topic)) known
    left join {{schema}}.retention_consumer f on f.consumer = known.consumer and f.topic = known.topic
   where f.forgotten_at is null or f.returned
      or {{returned}}
), page as materialized (
  {{page}}
), judged as materialized (
  select o.shard, o.position, coalesce(octet_length(o.payload), 0) as bytes, o.created_at >= $1::timestamptz as young,
         case when o.created_at >= $1::timestamptz then 'too_young'
              when r.first is null and p.state is null or p.state <> 'discarded' then 'unsettled'
              -- A resent copy is recognised by inbox rows as old as the first copy, so they must stay longer.
              when p.updated_at >= $2::timestamptz or s.sent_at >= $3::timestamptz then 'too_young'
              -- An event handled long before its receipt has two copies. The old inbox row must stay to recognise the second.
              when r.sent_at >= $3::timestamptz
                   and exists (select from pair join {{schema}}.inbox i on i.consumer = pair.consumer and i.event_id = o.known_as
                                where pair.topic = coalesce(r.topic, o.topic) and i.updated_at < r.sent_at - interval '1 hour')
                   then 'too_young'
              when kafka.record and pg_visible_in_snapshot(o.xid, proof.snapshot) is not true then 'unreconciled'
              when kafka.record and pg_visible_in_snapshot(o.xid, c.snapshot) is not true then 'unreconciled'
              when kafka.record and r.first is not null and pg_visible_in_snapshot(r.first, c.snapshot) is not true then 'unreconciled'
              when exists (select from {{schema}}.ledger_finding f
                            where f.run_id = c.id and f.shard = o.shard and f.position = o.position and f.state = 'open'
                              and not exists (select from {{schema}}.ledger_explanation e where e.kind = f.kind and e.subject = f.subject and coalesce(f.event_id = e.event_id, true)))
                   then 'flagged'
              when r.first is not null
                   and exists (select from pair
                                where pair.topic = coalesce(r.topic, o.topic) and coalesce(r.sent_at > pair.forgotten_at, true)
                                  and not exists (select from {{schema}}.inbox i
                                                   where i.consumer = pair.consumer and i.event_id = o.known_as
                                                     and i.state in ('done', 'discarded', 'superseded'))
                                  -- A restored event shares its transaction with its receipt. It was consumed, but its inbox rows
                                  -- may be gone.
                                  and (o.xid <> r.first or (select o.created_at < k.restored_until from {{schema}}.ledger_control k) is not true
                                       or exists (select from {{schema}}.inbox i where i.consumer = pair.consumer and i.event_id = o.known_as)))
                   then 'not_consumed'
              else '' end as verdict
    from page
   cross join lateral (
         -- Consumers know a copy that adopt wrote by the event_id in its metadata.
         select o.*, coalesce(o.metadata ->> 'event_id', o.event_id) as known_as
           from {{schema}}.outbox o where o.shard = page.shard and o.position = page.position offset 0) o
    left join proof on true
    left join lateral (
         select b.xid as first, b.topic, b.sent_at, {{other_broker}} and 0 <= any(b.kafka_offsets) as has_offset
           from {{schema}}.outbox_receipt_batch b
          where b.shard = o.shard and b.bucket = o.position >> 10 and o.position = any(b.positions)
          order by b.xid
          limit 1) r on o.created_at < $1::timestamptz
    -- A reconciliation can only look for Kafka's records. The receipts of another broker have the offset -1.
   cross join lateral (select not {{other_broker}} or r.has_offset is true as record) kafka
    left join {{schema}}.outbox_parked p on p.shard = o.shard and p.position = o.position
    left join lateral (
         select max(e.sent_at) as sent_at from {{schema}}.ledger_resend e
          where e.shard = o.shard and e.position = o.position and e.result = 'sent') s on o.created_at < $1::timestamptz
    -- Use the newest run with the current anchor that checked this event. Later runs skip events from before their events_since.
    left join lateral (
         select l.id, l.snapshot from {{schema}}.ledger_run l
          where l.state = 'done' and l.anchor = (select {{schema}}.anchor()) and l.watermark <= proof.watermark and (l.events_since is null or l.events_since <= o.created_at)
          order by l.watermark desc
          limit 1) c on o.created_at < $1::timestamptz
)

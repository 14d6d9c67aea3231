), places as (
  select * from unnest($3::text[], $4::integer[], $5::bigint[], $6::bigint[], $7::boolean[]) p(topic, partition, first, behind, compacted)
), readers as materialized (
  select * from unnest($8::text[], $9::text[]) c(consumer, topic)
), relayed as materialized (
  -- The event's state at the relay. If a repair sent it again, the offset of that copy counts.
  select e.*, r.sent_at, w.topic as sent_topic, w.partition, w."offset",
         case when r.found is null and x.found is null then case k.state when 'blocked' then 'relay_blocked' else coalesce(k.state, 'pending') end
              when get_bit(z.bits, e.position & 8191) = 1 then 'published'
              when w.partition is null and exists (select from places p where p.topic = w.topic and (p.compacted or p.first > 0)) then 'expired'
              when w."offset" < p.first then 'expired'
              when p.compacted and w."offset" < p.behind then 'compacted'
              else 'missing' end as relay
    from e
   cross join s
    left join lateral (
         select true as found, b.topic, nullif(b.kafka_partitions[a.i], -1) as partition, nullif(b.kafka_offsets[a.i], -1) as "offset", b.sent_at
           from {{schema}}.outbox_receipt_batch b
          cross join lateral (select array_position(b.positions, e.position) as i) a
          where b.shard = e.shard and b.bucket = e.position >> 10 and a.i is not null and pg_visible_in_snapshot(b.xid, s.snapshot)
          order by b.id limit 1) r on true
    left join lateral (
         select true as found, x.topic, x.kafka_partition as partition, x.kafka_offset as "offset"
           from {{schema}}.ledger_resend x
          where x.shard = e.shard and x.position = e.position and x.result = 'sent' and pg_visible_in_snapshot(x.xid, s.snapshot)
          order by x.sent_at desc limit 1) x on true
    left join lateral (
         select k.state from {{schema}}.outbox_parked k
          where k.shard = e.shard and k.position = e.position and pg_visible_in_snapshot(k.xid, s.snapshot) offset 0) k on true
    left join lateral (
         select z.bits from {{schema}}.ledger_seen z where z.run_id = $2::uuid and z.block = e.position >> 13 offset 0) z on true
   cross join lateral (
         select coalesce(x.topic, r.topic, e.topic) as topic, case when x.found then x.partition else r.partition end as partition,
                case when x.found then x."offset" else r."offset" end as "offset") w
    left join places p on p.topic = w.topic and p.partition = w.partition
), read as materialized (
  -- The event's state at each consumer of its topic.
  select e.n, c.consumer, coalesce(i.state, original.state, '') as state
    from s, relayed e
    join readers c on c.topic = e.sent_topic
    left join lateral (
         select i.state from {{schema}}.inbox i
          where i.consumer = c.consumer and i.event_id = e.event_id and pg_visible_in_snapshot(i.xid, s.snapshot) offset 0) i on true
    -- Consumers know a copy that adopt wrote by the event_id in its metadata.
    left join lateral (
         select k.state from {{schema}}.inbox k
          where i.state is null and k.consumer = c.consumer and pg_visible_in_snapshot(k.xid, s.snapshot)
            and k.event_id = (select o.metadata ->> 'event_id' from {{schema}}.outbox o where o.event_id = e.event_id) offset 0) original on true
), summed as (
  select n, bool_and(state = 'done') as done, bool_and(state in ('done', 'discarded', 'superseded')) as final, bool_or(state <> '') as begun,
         bool_or(state = 'discarded') as discarded, bool_or(state = 'dead') as dead, bool_or(state = 'parked') as parked, bool_or(state = 'blocked') as blocked
    from read group by n
), judged as materialized (
  select e.*,
         case when t.done then 'done'
              when e.relay = 'missing' then 'missing'
              when not (e.relay in ('published', 'expired', 'compacted') or coalesce(t.begun, false)) then e.relay
              when t.n is null and e.relay <> 'expired' then 'no_consumer'
              when t.final then case when t.discarded then 'discarded' else 'superseded' end
              when t.dead then 'dead'
              when t.parked then 'parked'
              when t.blocked then 'blocked'
              when e.relay = 'expired' then 'expired'
              else 'awaiting' end as state
    from relayed e
    left join summed t on t.n = e.n
)

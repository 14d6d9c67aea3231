), places as (
  select * from unnest(@topics::text[], @partitions::integer[], @start_offsets::bigint[], @end_offsets::bigint[], @compacted::boolean[]) p(topic, partition, first, behind, compacted)
), readers as materialized (
  select consumer, topic, c.witness, c.forgotten is true as forgotten, b.waived_until, b.new_at, b.starts, u.at as cutoff,
         -- A consumer without a cursor begins after the events of a closed log.
         case when u.at is null then (@plan::text::jsonb ->> 'log_closed_at')::timestamptz end as begins_after
    from jsonb_to_recordset(nullif(@plan::text::jsonb -> 'readers', 'null')) c(consumer text, topic text, witness text, forgotten boolean)
    left join jsonb_to_recordset(nullif(@plan::text::jsonb -> 'bounds', 'null'))
              b(consumer text, topic text, waived_until timestamptz, new_at timestamptz, starts jsonb) using (consumer, topic)
    left join jsonb_to_recordset(nullif(@plan::text::jsonb -> 'cutoffs', 'null')) u(consumer text, topic text, at timestamptz) using (consumer, topic)
), lives as materialized (
  select * from jsonb_to_recordset(nullif(@plan::text::jsonb -> 'lives', 'null'))
                l(topic text, starts jsonb, since timestamptz, until timestamptz, ended timestamptz, again boolean)
), heard as materialized (
  -- What witnesses say about each event, by outside reader.
  select event_id, states::jsonb from unnest(@witnessed_ids::text[], @witnessed_states::text[]) h(event_id, states)
), excused as materialized (
  -- The state 'compacted', by consumer and event: see pass_compacted.go.
  select @plan::text::jsonb -> 'excused' as states
), buckets as materialized (
  select distinct shard, position >> 10 as bucket from e
), receipts as materialized (
  select distinct on (b.position, k.shard) k.shard, b.position, b.topic, nullif(b.partition, -1) as partition, nullif(b."offset", -1) as "offset", b.sent_at, b.xid
    from buckets k
   cross join lateral (
         select b.id, b.xid, b.topic, b.sent_at, unnest(b.positions) as position, unnest(b.kafka_partitions) as partition, unnest(b.kafka_offsets) as "offset"
           from {{schema}}.outbox_receipt_batch b
          where b.shard = k.shard and b.bucket = k.bucket and pg_visible_in_snapshot(b.xid, (select snapshot from s)) offset 0) b
   order by b.position, k.shard, b.id, b."offset"
), resent as materialized (
  select distinct on (x.position, k.shard) k.shard, x.*
    from buckets k
   cross join lateral (
         select x.position, x.topic, x.kafka_partition as partition, x.kafka_offset as "offset", x.sent_at
           from {{schema}}.ledger_resend x
          where x.shard = k.shard and x.position >= k.bucket << 10 and x.position < (k.bucket + 1) << 10 and x.result = 'sent'
            and pg_visible_in_snapshot(x.xid, (select snapshot from s)) offset 0) x
   order by x.position, k.shard, x.sent_at desc
), found_bits as materialized (
  select k.block, z.bits
    from (select distinct bucket >> 3 as block from buckets) k
   cross join lateral (select z.bits from {{schema}}.ledger_seen z where z.run_id = @run_id::uuid and z.block = k.block offset 0) z
), sent as (
  -- If a repair sent the event again, the offset of that duplicate counts.
  select e.*, r.sent_at, r.shard is not null or x.shard is not null as acknowledged, coalesce(x.topic, r.topic, e.topic) as sent_topic,
         case when x.shard is not null then x.partition else r.partition end as partition,
         case when x.shard is not null then x."offset" else r."offset" end as "offset",
         coalesce(x.sent_at, r.sent_at) as placed_at, a.restored,
         -- Where there is no record to find, the receipt stands for it.
         (get_bit(z.bits, e.position & 8191) = 1
          or r.sent_at <= (select (@plan::text::jsonb ->> 'trusted_until')::timestamptz) and (r."offset" is null or a.restored)) is true as seen_now
    from e
    left join receipts r on r.shard = e.shard and r.position = e.position
    left join resent x on x.shard = e.shard and x.position = e.position
    left join found_bits z on z.block = e.position >> 13
   -- A restored event shares its transaction with its receipt.
   cross join lateral (select (r.xid = e.xid and e.created_at < (select restored_until from {{schema}}.ledger_control)) is true as restored) a
), placed as (
  -- An earlier run found the record of each event in the proof, unless an exception says otherwise.
  select e.*, p.first, p.behind, p.compacted,
         e.seen_now or pg_visible_in_snapshot(e.xid, (select proven from s))
           and not exists (select from {{schema}}.ledger_exception x
                            where x.run_id = @base_run_id::uuid and x.position = e.position and x.shard = e.shard and not x.seen offset 0) as seen
    from sent e
    left join places p on p.topic = e.sent_topic and p.partition = e.partition
  offset 0
), relayed as materialized (
  -- The event's state at the relay.
  select e.*,
         case when not e.acknowledged then coalesce((
                   select case when k.state = 'blocked' then 'relay_blocked'
                               when k.state = 'quarantined' and k.stage = 'carrier' then 'missing' -- Debezium has passed it
                               else k.state end from {{schema}}.outbox_parked k
                    where k.shard = e.shard and k.position = e.position and pg_visible_in_snapshot(k.xid, (select snapshot from s))), 'pending')
              when e.seen_now then 'published'
              when e.sent_at <= (select t.retired_at from {{schema}}.retention_topic t where t.topic = e.sent_topic) then 'expired'
              -- A run has seen its offset expire in another incarnation of the topic, and had not missed it.
              when exists (
                     select from lives l
                      where l.topic = e.sent_topic and not l.again and e.placed_at > l.since and e.placed_at <= l.until
                        and case when e.partition is null then jsonb_path_exists(l.starts, '$.* ? (@ > 0)')
                                 else e."offset" < (l.starts ->> e.partition::text)::bigint end
                        and not exists (select from {{schema}}.ledger_current f
                                         where f.kind = 'missing_in_topic' and f.subject = e.event_id and f.state <> 'explained'
                                           and f.found_at <= l.ended offset 0)) then 'expired'
              -- The expiry of its offset does not bring a lost event back. Only a duplicate at another offset can have expired unseen.
              when not e.seen and exists (
                     select from {{schema}}.ledger_current f
                      where f.kind = 'missing_in_topic' and f.subject = e.event_id and f.state <> 'explained'
                        and (e.partition is null or (f.kafka_partition, f.kafka_offset) = (e.partition, e."offset"))
                        -- If the last run on this incarnation did not miss the event, the finding is from a run on the wrong broker.
                        and not exists (select from lives l
                                         where l.topic = e.sent_topic and l.again and e.placed_at > l.since and e.placed_at <= l.until and l.ended < f.found_at)
                     offset 0) then 'missing'
              when e.partition is null and exists (select from places p where p.topic = e.sent_topic and (p.compacted or p.first > 0)) then 'expired'
              when e."offset" < e.first then 'expired'
              when e.compacted and e."offset" < e.behind then 'compacted'
              when e.seen then 'published'
              else 'missing' end as relay
    from placed e
), read as materialized (
  -- The event's state at each consumer of its topic. A consumer that began after the event counts only if it has a row.
  select n, position, relay, consumer, forgotten, null::text as heard, due, state
    from (select e.n, e.position, e.relay, c.consumer, c.forgotten or (e.sent_at <= c.waived_until) is true as forgotten,
                 e.sent_at < c.cutoff and e."offset" is null and not e.restored as due,
                 {{schema}}.before_start(c.new_at, c.starts, e.sent_at, e.partition, e."offset") or (e.sent_at <= c.begins_after) is true as before_start, coalesce(
                 -- Only inbox_pkey gives this order without a sort: see run.classifier. With "=", the planner would drop the order.
                 (select i.state from {{schema}}.inbox i
                   where i.consumer = c.consumer and i.event_id between e.event_id and e.event_id
                     and pg_visible_in_snapshot(i.xid, (select snapshot from s)) order by i.event_id),
                 -- Consumers know a copy that adopt wrote by the event_id in its metadata.
                 (select (select k.state from {{schema}}.inbox k
                           where k.consumer = c.consumer and k.event_id between o.metadata ->> 'event_id' and o.metadata ->> 'event_id'
                             and pg_visible_in_snapshot(k.xid, (select snapshot from s)) order by k.event_id)
                    from {{schema}}.outbox o where o.event_id = e.event_id),
                 (table excused) ->> (c.consumer || '/' || e.event_id), '') as state
            from relayed e
            join readers c on c.topic = e.sent_topic and c.witness is null
          offset 0) here
   where state <> '' or not before_start
   union all
  select n, position, relay, consumer, forgotten, heard, false,
         case when heard in ('skipped', 'lost', 'earlier', 'owed') or heard = 'unknown' and forgotten then '' else heard end
    from (select e.n, e.position, e.relay, c.consumer, c.forgotten or (e.sent_at <= c.waived_until) is true as forgotten,
                 coalesce((table excused) ->> (c.consumer || '/' || e.event_id), h.states ->> c.consumer, 'unknown') as heard
            from relayed e
            join readers c on c.topic = e.sent_topic and c.witness is not null and (e.sent_at <= c.begins_after) is not true
            left join heard h on h.event_id = e.event_id) outside
   where heard <> 'before_start'
), summed as (
  -- It lists only the events that some consumer has not done.
  select n, bool_and(state in ('done', 'offset_committed', 'compacted', 'discarded', 'superseded')) as final, bool_or(state <> '') as begun,
         bool_and(state in ('done', 'offset_committed', 'compacted', 'discarded', 'superseded') or forgotten and state = '') as closed,
         bool_or(state = 'discarded') as discarded, bool_or(state = 'dead') as dead, bool_or(state = 'parked') as parked, bool_or(state = 'blocked') as blocked,
         bool_or(state = 'superseded') as superseded, bool_or(state = 'unknown') as unknown, bool_or(state = 'compacted') as compacted,
         jsonb_object_agg(consumer, heard) filter (where heard not in ('done', 'offset_committed', 'compacted', 'discarded', 'superseded') and not forgotten) as outside
    from read where n in (select n from read where state <> 'done') group by n
), judged as materialized (
  -- An event is settled if neither the relay nor a consumer has anything left to do with it.
  select e.*, e.relay in ('published', 'expired', 'compacted') and coalesce(t.closed, true) as settled, t.outside,
         case when t.n is null and e.n in (select n from read) then 'done'
              when e.relay = 'missing' then 'missing'
              when not (e.relay in ('published', 'expired', 'compacted') or coalesce(t.begun, false)) then e.relay
              when t.n is null and e.relay <> 'expired' then 'no_consumer'
              when t.final then case when t.discarded then 'discarded' when t.superseded then 'superseded'
                                     when t.compacted then 'compacted' else 'offset_committed' end
              when t.unknown then 'unknown'
              when t.dead then 'dead'
              when t.parked then 'parked'
              when t.blocked then 'blocked'
              when e.relay = 'expired' then 'expired'
              else 'awaiting' end as state
    from relayed e
    left join summed t on t.n = e.n
)

-- Counts a page of the outbox. Settled events go into tallies. The others are exceptions, and count for this run alone.
-- pass_event_parameters.go lists the parameters. covered_types are the aggregate types that a Source covers. floor may be null.
-- The five arrays from lost_consumers on describe the ranges of offsets that were deleted before a consumer read them.
-- slice_first and slice_end are positions, and moved is proof.Moved as JSON.
-- One row: JSON {rows, events, operations, tallies, exceptions, states, consumers, published, late, oldest_ms, missing, unseen, lost,
-- not_received}.
, exceptions as materialized (
  select * from judged where not settled and (counted or relay = 'missing' or outside is not null)
), groups as materialized (
  select settled, position >> 10 as block, coalesce(aggregate_type, '') as aggregate_type, state, count(*) as n, count(*) filter (where lasting) as lasting,
         count(sent_at) filter (where recent) as published,
         count(*) filter (where recent and sent_at > greatest(created_at, deliver_at) + (select @objective_ms::bigint * interval '1 millisecond')) as late,
         min(created_at) as oldest, max(created_at) as newest
    from (select *, created_at >= coalesce(@floor::timestamptz, '-infinity') as lasting,
                 created_at > (select @watermark_time::timestamptz - @objective_window_ms::bigint * interval '1 millisecond') as recent from judged where counted) j
   group by 1, 2, 3, 4
), known as materialized (
  -- Without an inbox row, the event's state at the relay counts for the consumer.
  select x.n is null as settled, r.position >> 10 as block, r.consumer,
         case when r.state <> '' then r.state when r.relay in ('published', 'compacted') then 'awaiting' else r.relay end as state, count(*) as n
    from read r left join exceptions x on x.n = r.n
   where r.n not in (select n from e where not counted)
   group by 1, 2, 3, 4
), lost as (
  -- An event that the consumer received after the watermark is not lost.
  select b.consumer, b.topic, b.partition, b.next, b.first, min(j.created_at) as oldest
    from unnest(@lost_consumers::text[], @lost_topics::text[], @lost_partitions::integer[], @first_lost_offsets::bigint[], @first_kept_offsets::bigint[]) b(consumer, topic, partition, next, first)
    join exceptions j on j.sent_topic = b.topic and j.partition = b.partition
    join read r on r.n = j.n and r.consumer = b.consumer
    left join lateral (select true as there from {{schema}}.inbox i where i.consumer = b.consumer and i.event_id = j.event_id offset 0) i on true
   where j.counted and r.state = '' and r.heard is null and not r.forgotten and j.relay = 'expired' and j."offset" >= b.next and i.there is null
   group by 1, 2, 3, 4, 5
), not_received as (
  -- A row from after the watermark counts. An event from before consumed_until may have had its row.
  select r.consumer, j.*
    from read r
    join exceptions j on j.n = r.n
   where r.due and r.state = '' and not r.forgotten
     and j.created_at >= (select coalesce(consumed_until, '-infinity') from {{schema}}.ledger_control)
     and not exists (select from {{schema}}.inbox i where i.consumer = r.consumer and i.event_id = j.event_id offset 0)
)
select json_build_object(
         'rows', (select count(*) from e),
         'events', (select sum(lasting) from groups),
         'operations', (select sum(lasting) from groups where aggregate_type <> all(@covered_types::text[])),
         'tallies', (select json_agg(t) from (
             select block, aggregate_type, '' as consumer, state, n, published, late, oldest, newest from groups where settled
              union all
             select block, '', consumer, state, n, 0, 0, null, null from known where settled) t),
         'exceptions', (select json_strip_nulls(json_agg(x)) from (
             select position, shard, seen, outside, case when outside is not null then sent_topic end as topic,
                    partition as kafka_partition, "offset" as kafka_offset from exceptions) x),
         'states', (select json_object_agg(c.state, c.n) from (
             select state, sum(n) as n from groups where not settled and aggregate_type <> all(@covered_types::text[]) group by state) c),
         'consumers', (select json_object_agg(c.consumer, c.states) from (
             select consumer, json_object_agg(state, n) as states
               from (select consumer, state, sum(n) as n from known where not settled group by consumer, state) k group by consumer) c),
         'published', (select sum(published) from groups where not settled),
         'late', (select sum(late) from groups where not settled),
         'oldest_ms', (select floor(greatest(extract(epoch from @watermark_time::timestamptz - min(greatest(created_at, deliver_at))), 0) * 1000)::bigint from exceptions
                        where state in ('pending', 'scheduled', 'retrying', 'relay_blocked', 'quarantined') and isfinite(greatest(created_at, deliver_at))),
         'missing', (select json_agg(json_build_object(
             'kind', 'missing_in_topic', 'subject', event_id, 'event_id', event_id, 'topic', sent_topic, 'partition', partition, 'offset', "offset",
             'aggregate_type', aggregate_type, 'aggregate_id', aggregate_id, 'aggregate_version', aggregate_version, 'shard', shard, 'position', position,
             'detail', case when acknowledged then 'acknowledged' else 'passed by Debezium' end || ', and not in the topic',
             'new', not pg_visible_in_snapshot(xid, (select proven from s))))
              from exceptions where relay = 'missing'),
         'unseen', (select json_agg(json_build_object('event_id', event_id, 'topic', sent_topic, 'partition', partition, 'offset', "offset", 'new', true))
                      from relayed e
                     where position >= @slice_first::bigint and position < @slice_end::bigint and relay = 'published' and not seen_now and "offset" is not null
                       and position > coalesce((@moved::jsonb ->> sent_topic)::bigint, -1)
                       -- Its record is there, but has another payload.
                       -- The subquery hides the run's id. Statistics that lack it would make the planner choose any index.
                       and not exists (select from {{schema}}.ledger_finding f
                                        where f.run_id = (select @run_id::uuid) and f.kind = 'payload_mismatch' and f.event_id = e.event_id
                                          and f.subject = concat_ws('/', e.sent_topic, e.partition, e."offset") offset 0)),
         'not_received', (select json_agg(json_build_object(
             'kind', 'not_received', 'subject', consumer || '/' || event_id, 'consumer', consumer, 'event_id', event_id, 'topic', sent_topic,
             'aggregate_type', aggregate_type, 'aggregate_id', aggregate_id, 'aggregate_version', aggregate_version, 'shard', shard, 'position', position,
             'committed_at', case when isfinite(created_at) then created_at end,
             'detail', format('sent to %s, and not in the inbox of %s', sent_topic, consumer))) from not_received),
         'lost', (select json_agg(json_build_object(
             'kind', 'behind_log', 'subject', format('%s/%s/%s/%s', consumer, topic, partition, next), 'consumer', consumer, 'topic', topic,
             'partition', partition, 'offset', next, 'committed_at', case when isfinite(oldest) then oldest end,
             'detail', format('the topic deleted offsets %s to %s before the consumer had read them', next, first - 1))) from lost))::text

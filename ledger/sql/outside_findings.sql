-- Ends a run with outside readers: notes which of them it vouches for, and turns the events that they have missed into findings.
-- Skipped records at neighbouring offsets are one finding. All lost records of a partition are one too.
-- $1 run_id, $2 the readers as a JSON array of {consumer, topic, peer, vouched}, $3 the most findings of a reader in a partition.
-- No rows. Indexes: ledger_run_pkey, ledger_exception_pkey, outbox_shard_position_key.
with reader as materialized (
  select * from jsonb_to_recordset($2::jsonb) r(consumer text, topic text, peer text, vouched boolean)
), vouched as (
  update {{schema}}.ledger_run
     set vouched = (select jsonb_agg(jsonb_build_object('consumer', consumer, 'topic', topic)) from reader where vouched)
   where id = $1::uuid
), missed as (
  select s.consumer, s.state, x.topic, x.kafka_partition, x.kafka_offset, x.shard, x.position,
         case s.state when 'lost' then 0 else x.kafka_offset - row_number() over place end as island
    from {{schema}}.ledger_exception x cross join lateral jsonb_each_text(x.outside) s(consumer, state)
   where x.run_id = $1::uuid and s.state in ('skipped', 'lost') and x.kafka_offset is not null
  window place as (partition by s.consumer, s.state, x.topic, x.kafka_partition order by x.kafka_offset)
), gap as (
  select consumer, state, topic, kafka_partition, min(kafka_offset) as first, max(kafka_offset) as last, count(*) as events,
         min(shard) as shard, min(position) as position
    from (select *, least(dense_rank() over (partition by consumer, state, topic, kafka_partition order by island), $3::bigint) as n from missed) m
   group by consumer, state, topic, kafka_partition, n
)
insert into {{schema}}.ledger_finding (run_id, kind, subject, consumer, peer, topic, kafka_partition, kafka_offset, event_id, detail)
select $1::uuid, case g.state when 'lost' then 'behind_log' else 'skipped' end,
       concat_ws('/', consumer, topic, g.kafka_partition, g.first) || case g.state when 'lost' then '' else '-' || g.last end,
       consumer, r.peer, topic, g.kafka_partition, g.first,
       (select o.event_id from {{schema}}.outbox o where g.events = 1 and o.shard = g.shard and o.position = g.position),
       format(case when r.peer is null then 'the topic deleted offsets %s to %s, with %s events, before a run had seen the group past them'
                   when g.state = 'lost' then 'the topic deleted offsets %s to %s, and the consumer lacks %s of their events'
                   else 'the consumer is past offsets %s to %s, and lacks %s of their events: after a restore, start it and do not reset its group; '
                        'otherwise use reconcile refill --peer' end,
              g.first, g.last, g.events)
  from gap g join reader r using (consumer, topic)
    on conflict (run_id, kind, subject) do nothing

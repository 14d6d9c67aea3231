-- Groups a run's findings into faults by event, record, outbox position or, without an event, aggregate version. Findings of the
-- same kind are separate faults. The kinds projection_behind, behind_log, duplicate_operation, skipped and not_received
-- are never grouped.
-- $1 run_id, $2 kinds, the one that stays open first.
with keys as (
  select f.id, array_position($2::text[], f.kind) as rank, f.kind, f.subject, k.key, f.event_id, f.operation_id, f.source, f.aggregate_type, f.aggregate_id,
         f.aggregate_version, f.topic, f.kafka_partition, f.kafka_offset, f.shard, f.position
    from {{schema}}.ledger_finding f
   cross join lateral (values
         ('event ' || f.event_id),
         -- In a recreated topic, another record may have the offset of a missing event.
         (case when f.kind <> 'missing_in_topic' then 'record ' || f.topic || '/' || f.kafka_partition || '/' || f.kafka_offset end),
         ('place ' || f.shard || '/' || f.position),
         (case when f.kind not in ('payload_mismatch', 'missing_in_topic', 'second_id') then
               'version ' || length(f.aggregate_type) || f.aggregate_type || '/' || f.aggregate_id || '/' || f.aggregate_version end)) k(key)
   where f.run_id = $1::uuid and f.kind not in ('projection_behind', 'behind_log', 'duplicate_operation', 'skipped', 'not_received') and k.key is not null
), faults as (
  select key, min(rank) as rank, max(event_id) as event_id, max(operation_id) as operation_id, max(source) as source, max(aggregate_type) as aggregate_type,
         max(aggregate_id) as aggregate_id, max(aggregate_version) as aggregate_version, max(topic) as topic, max(kafka_partition) as kafka_partition,
         max(kafka_offset) as kafka_offset, max(shard) as shard, max(position) as position
    from keys group by key having count(distinct kind) > 1
)

-- Decides about each open finding that a run has not found again. It is cleared if the tables show that it is put right. Otherwise its
-- evidence may just have ended, so the run lists it too. Only extra_in_topic ends with its record.
-- An explained finding ends, unless the run lacks its source or target, and another run can find it again. Otherwise runs with and
-- without a plan would store it anew each time.
-- $1 run_id, $2 the topics that the run has read, $3 its sources, $4 its targets, $5 since or null.
-- Indexes: ledger_history_current_key, ledger_finding_subject_key; of each such finding one of
-- outbox_pkey, outbox_shard_position_key, outbox_aggregate_version_key and inbox_pkey.
with unfound as materialized (
  select c.*,
         case -- The run has classified every flagged event, and classify.sql lets no expiry hide a loss.
              when c.kind = 'missing_in_topic' then exists (
                     select from {{schema}}.outbox o
                      where o.event_id = c.event_id and pg_visible_in_snapshot(o.xid, (select snapshot from {{schema}}.ledger_run where id = $1::uuid)) offset 0)
              when c.kind in ('no_intent', 'version_gap') then exists (
                     select from {{schema}}.outbox o
                      where (o.aggregate_type, o.aggregate_id, o.aggregate_version) = (c.aggregate_type, c.aggregate_id, c.aggregate_version) offset 0)
                or exists (select from {{schema}}.ledger_failure x where x.subject = concat_ws('/', c.aggregate_type, c.aggregate_id, c.aggregate_version) offset 0)
              when c.kind = 'receipt_without_row' then exists (select from {{schema}}.outbox o where o.shard = c.shard and o.position = c.position offset 0)
              -- If the inbox row is still there, the run has judged it again.
              when c.kind = 'effect_without_event' then exists (select from {{schema}}.outbox o where o.event_id = c.event_id offset 0)
                or c.topic = any($2::text[]) and exists (select from {{schema}}.inbox i where i.consumer = c.consumer and i.event_id = c.event_id offset 0)
              -- Consumers know a copy that adopt wrote by the event_id in its metadata.
              when c.kind = 'not_received' and exists (
                     select from {{schema}}.inbox i
                      where i.consumer = c.consumer
                        and i.event_id = any(array[c.event_id, (select o.metadata ->> 'event_id' from {{schema}}.outbox o where o.event_id = c.event_id)])
                     offset 0) then true
              -- A person has retired the consumer or its topic.
              when c.kind in ('skipped', 'behind_log', 'not_received') then (c.consumer, c.topic) in (select consumer, topic from {{schema}}.inbox_consumer where gone)
                or c.found_at < (select retired_at from {{schema}}.retention_topic t where t.topic = c.topic)
              else c.kind = 'peer_unreachable' end as put_right
    from {{schema}}.ledger_current c
   where c.kind <> 'extra_in_topic' and c.cleared_by is distinct from $1::uuid
     and (c.state = 'open' or c.state = 'explained' and case
            when c.kind in ('no_intent', 'duplicate_operation') then c.source <> all($3::text[]) and c.committed_at >= coalesce($5::timestamptz, '-infinity')
            when c.kind in ('projection_behind', 'projection_ahead') then left(c.subject, -1 - length(c.aggregate_id)) <> all($4::text[])
             and exists (select from {{schema}}.outbox o where (o.aggregate_type, o.aggregate_id) = (c.aggregate_type, c.aggregate_id) offset 0) end)
     and not exists (select from {{schema}}.ledger_finding f where f.run_id = $1::uuid and f.kind = c.kind and f.subject = c.subject)
), cleared as (
  update {{schema}}.ledger_history set cleared_by = $1::uuid where end_run is null and id = any(array(select id from unfound where put_right))
)
insert into {{schema}}.ledger_finding
       (run_id, id, kind, subject, event_id, operation_id, source, consumer, aggregate_type, aggregate_id, aggregate_version, topic, kafka_partition,
        kafka_offset, shard, position, committed_at, detail, peer, found_at)
select $1::uuid, id, kind, subject, event_id, operation_id, source, consumer, aggregate_type, aggregate_id, aggregate_version, topic, kafka_partition,
       kafka_offset, shard, position, committed_at, detail, peer, found_at
  from unfound where put_right is not true

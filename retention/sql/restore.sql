-- Inserts archived events together with their receipts and parked rows, so a relay never sees them unsettled. It skips events that
-- are present.
-- $1 events, a JSON list as outbox_records.sql makes them.
-- Rows: shard and highest position of what was added, and topic. Index: outbox_pkey.
with record as materialized (
  select distinct on (v ->> 'event_id') v ->> 'event_id' as event_id, v from jsonb_array_elements($1::text::jsonb) v
   where not exists (select from {{schema}}.outbox o where o.event_id = v ->> 'event_id')
   order by v ->> 'event_id'
), added as (
  insert into {{schema}}.outbox (position, event_id, topic, kind, aggregate_type, aggregate_id, aggregate_version, event_type, event_version,
                                 tenant, partition_key, payload, metadata, deliver_at, created_at)
  overriding system value
  select o.position, o.event_id, o.topic, o.kind, o.aggregate_type, o.aggregate_id, o.aggregate_version, o.event_type, o.event_version,
         o.tenant, o.partition_key, o.payload, coalesce(o.metadata, 'null'), o.deliver_at, o.created_at
    from record r cross join lateral jsonb_populate_record(null::{{schema}}.outbox, r.v) o
  returning shard, position, topic, event_id, metadata ->> 'millrace_copy_prefix' as id_prefix, metadata ->> 'millrace_poisoned_id' as original
), listed as ( -- a derived id is a UUID of version 5
  insert into {{schema}}.outbox_copy (id_prefix, original)
  select id_prefix, original from added where id_prefix = left(event_id, {{id_prefix_length}}) and substr(event_id, 15, 1) = '5' and original is not null
      on conflict do nothing
), receipted as (
  insert into {{schema}}.outbox_receipt_batch
         (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, topic, claim_version, sent_at)
  select a.shard, a.position >> 10, array_agg(a.position order by a.position), array_agg(coalesce(e.kafka_partition, -1) order by a.position),
         array_agg(coalesce(e.kafka_offset, -1) order by a.position), array_agg(e.attempts order by a.position), e.topic, e.claim_version, e.sent_at
    from added a
    join record r on r.event_id = a.event_id
   cross join lateral jsonb_to_recordset(r.v -> 'receipts')
         e(kafka_partition integer, kafka_offset bigint, attempts integer, topic text, claim_version bigint, sent_at timestamptz)
   group by a.shard, a.position >> 10, e.topic, e.claim_version, e.sent_at
), parked as (
  insert into {{schema}}.outbox_parked (shard, position, event_id, topic, partition_key, aggregate_type, aggregate_id, state, blocks, attempts, stage,
                                        error_class, first_error, last_error, topic_override, metadata_override, owner, revision, created_at, updated_at)
  select a.shard, a.position, p.event_id, p.topic, p.partition_key, p.aggregate_type, p.aggregate_id, p.state, p.blocks, p.attempts, p.stage,
         p.error_class, p.first_error, p.last_error, p.topic_override, p.metadata_override, p.owner, p.revision, p.created_at, p.updated_at
    from added a
    join record r on r.event_id = a.event_id
   cross join lateral jsonb_populate_record(null::{{schema}}.outbox_parked, r.v -> 'parked') p
   where jsonb_typeof(r.v -> 'parked') = 'object'
)
select shard, topic, max(position), count(*) from added group by shard, topic

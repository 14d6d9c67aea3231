-- Lists the rows that know some events, the outbox's first. An event whose discard is requested counts as discarded.
-- $1 event_ids, $2 all consumers.
-- Rows: event_id, consumer, state, topic, partition, offset, payload hash as an inbox has it (null if other consumers do not know the
-- event by this id), whether the broker got it, and the event that it is a copy of.
-- Indexes: outbox_pkey, outbox_receipt_batch_pkey, outbox_parked_pkey, outbox_discard_pkey, inbox_pkey, external_effect_pkey,
-- erased_event_pkey, audit_event_id_idx. Timers and inbox_stuck are read whole.
select event_id, consumer, state, topic, kafka_partition, kafka_offset, hash, on_broker, coalesce(original, '')
  from (
    select 1 as rank, o.event_id, '' as consumer,
           case when r.sent then 'sent' when d.position is not null then 'discarded' else coalesce(p.state, 'pending') end as state,
           coalesce(r.topic, p.topic_override, o.topic) as topic, r.kafka_partition, r.kafka_offset,
           case when coalesce(o.metadata ->> 'event_id', o.event_id) = o.event_id
                then coalesce(o.metadata #>> '{millrace_erased,sha256}', encode(sha256(coalesce(o.payload, '')), 'hex')) end as hash,
           r.sent is true as on_broker,
           case when o.event_id like {{dead_letter_id}} then o.metadata ->> 'original_event_id'
                when o.metadata ->> 'millrace_copy_prefix' = left(o.event_id, {{id_prefix_length}}) then o.metadata ->> 'millrace_poisoned_id'
                else o.metadata ->> 'corrects_event_id' end as original
      from {{schema}}.outbox o
      left join lateral (
           select true as sent, b.topic, nullif(b.kafka_partitions[a.i], -1) as kafka_partition, nullif(b.kafka_offsets[a.i], -1) as kafka_offset
             from {{schema}}.outbox_receipt_batch b
            cross join lateral (select array_position(b.positions, o.position) as i) a
            where b.shard = o.shard and b.bucket = o.position >> 10 and a.i is not null
            order by b.id limit 1) r on true
      left join lateral (select * from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = o.position offset 0) p on true
      left join lateral (select * from {{schema}}.outbox_discard d where d.shard = o.shard and d.position = o.position offset 0) d on true
     where o.event_id = any($1::text[])
    union all
    select 2, event_id, consumer, state, topic, kafka_partition, kafka_offset,
           case when event_id not like 'mismatch:%' then encode(payload_hash, 'hex') end, true, null
      from {{schema}}.inbox where consumer = any($2::text[]) and event_id = any($1::text[])
    union all
    select 3, event_id, consumer, 'stuck', topic, kafka_partition, kafka_offset, encode(payload_hash, 'hex'), true, null
      from {{schema}}.inbox_stuck where event_id = any($1::text[])
    union all
    select 3, event_id, '', 'timer', '', null, null, null, false, null from {{schema}}.outbox_timer where event_id = any($1::text[])
    union all
    select 3, event_id, '', 'erased', coalesce(topic, ''), kafka_partition, kafka_offset, null, kafka_offset is not null, null
      from {{schema}}.erased_event where event_id = any($1::text[])
    union all
    select 4, event_id, '', 'mentioned', '', null, null, null, false, null
      from (select event_id from {{schema}}.external_effect where consumer = any($2::text[]) and event_id = any($1::text[])
            union
            select (detail ->> 'event_id') collate "C" from {{schema}}.audit where (detail ->> 'event_id') collate "C" = any($1::text[])) m
  ) sighting
 order by rank, event_id, consumer

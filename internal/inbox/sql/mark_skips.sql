-- Does what mark_batch.sql does, and inserts a presumed skip as a skip, unless a live process has a route for its type or it has
-- the record of a call. It is a statement of its own, because it needs further privileges and takes longer to plan.
-- $1 to $13: as in mark_batch.sql. $14: the types of the presumed skips, empty for other events.
-- Row: that of mark_batch.sql, and the ids that were inserted as skips.
-- Indexes: inbox_pkey, inbox_key_pkey, inbox_process_pkey, external_effect_pkey.
with batch as materialized (
  select {{limits}},
         $4::text::text[] as event_ids, $6::text::text[] as topics, $7::text::integer[] as partitions, $8::text::bigint[] as offsets,
         $9::text::timestamptz[] as record_times, $10::text::bytea[] as payload_hashes, $11::text::bytea[] as key_hashes,
         $14::text::text[] as types
), live as materialized (
  select topic, types, others from {{schema}}.inbox_route where consumer = $3::text
), taken as (
  insert into {{schema}}.inbox
         (consumer, event_id, state, attempts, topic, kafka_partition, kafka_offset, record_time, payload_hash, unrouted_type, skip)
  select $3::text, e.id, 'done', e.attempts, e.topic, nullif(e.kafka_partition, -1), nullif(e.kafka_offset, -1),
         nullif(e.record_time, '-infinity'), e.payload_hash, s.type, s.skip
    from batch,
         unnest(event_ids, $5::text::integer[], topics, partitions, offsets, record_times, payload_hashes, key_hashes, types)
           as e(id, attempts, topic, kafka_partition, kafka_offset, record_time, payload_hash, key_hash, type)
    left join lateral (
           select e.type, 'open' as skip
            where e.type <> '' and not exists (select from live r where r.topic = e.topic and (r.others or e.type = any(r.types)))
              and (select x.step from {{schema}}.external_effect x where x.consumer = $3::text and x.event_id = e.id order by x.step limit 1) is null) s on true
   where not exists (
           select from {{schema}}.inbox_key k
            where k.consumer = $3::text and k.topic = e.topic and k.key_hash = e.key_hash offset 0)
   order by e.id collate "C"
      on conflict do nothing
  returning event_id, skip
)
select taken, pg_current_xact_id()::text, deadlock_ms,
       {{handling}} || set_config('lock_timeout', least($12::bigint, {{lock_share}}, case when $13::boolean then greatest(deadlock_ms / 20, 1) end)::text, true),
       array(select event_id from taken where skip = 'open')::text
  from (select (date_part('epoch', current_setting('deadlock_timeout')::interval) * 1000)::bigint as deadlock_ms, count(*) as taken from taken) as inserted

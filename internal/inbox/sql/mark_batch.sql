-- Inserts the rows of a batch, as the first statement of its transaction. Skips known events and blocked keys. Rows go in id
-- order, so two batches cannot deadlock. The same round trip sets two lock limits: one for this insert, one for the effects.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer. Arrays, one element per event: $4 event_ids,
-- $5 attempts, $6 topics, $7 partitions, $8 offsets, $9 record times (-1 and -infinity for none), $10 SHA-256 of the payloads,
-- $11 SHA-256 of each columns.WaitKey. $12: the later lock limit in milliseconds. $13: whether events
-- share the transaction. They then wait at most a twentieth of deadlock_timeout, so the batch gives way before another is the victim.
-- Row: how many were taken, the transaction's id, and deadlock_timeout in milliseconds.
-- Arrays are parameters of type text: pgx would take the literal of an array apart and put it together again.
-- The planner parses a parameter of unnest a second time, to count its rows. So only the short $5 is passed to it directly.
-- Change mark_skips.sql together with it. Index: inbox_pkey, inbox_key_pkey.
with batch as materialized (
  select {{limits}},
         $4::text::text[] as event_ids, $6::text::text[] as topics, $7::text::integer[] as partitions, $8::text::bigint[] as offsets,
         $9::text::timestamptz[] as record_times, $10::text::bytea[] as payload_hashes, $11::text::bytea[] as key_hashes
), taken as (
  insert into {{schema}}.inbox
         (consumer, event_id, state, attempts, topic, kafka_partition, kafka_offset, record_time, payload_hash)
  select $3::text, e.id, 'done', e.attempts, e.topic, nullif(e.kafka_partition, -1), nullif(e.kafka_offset, -1),
         nullif(e.record_time, '-infinity'), e.payload_hash
    from batch,
         unnest(event_ids, $5::text::integer[], topics, partitions, offsets, record_times, payload_hashes, key_hashes)
           as e(id, attempts, topic, kafka_partition, kafka_offset, record_time, payload_hash, key_hash)
   where not exists (
           select from {{schema}}.inbox_key k
            where k.consumer = $3::text and k.topic = e.topic and k.key_hash = e.key_hash offset 0)
   order by e.id collate "C"
      on conflict do nothing
  returning 1
)
select taken, pg_current_xact_id()::text, deadlock_ms,
       {{handling}} || set_config('lock_timeout', least($12::bigint, {{lock_share}}, case when $13::boolean then greatest(deadlock_ms / 20, 1) end)::text, true)
  from (select (date_part('epoch', current_setting('deadlock_timeout')::interval) * 1000)::bigint as deadlock_ms, count(*) as taken from taken) as inserted

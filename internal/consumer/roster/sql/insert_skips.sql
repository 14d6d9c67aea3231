-- Inserts the rows of skipped events, by itself or before a handler. It leaves out an event whose key is blocked, whose type a live
-- process has a route for, or that has the record of a call or a row under its other id, and the later events of that key. It also
-- leaves out an event that has a row. Above read committed it inserts nothing.
-- Rows go in id order, like those of a batch, so the two cannot deadlock. A crash note ends with its event's skip.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 topic. Arrays as text, in the order of each key:
-- $5 event_ids, $6 types, $7 partitions, $8 offsets, $9 record times, $10 and $11 SHA-256 of the payloads and of the record keys,
-- $12 the other ids, empty for none. $13 the caller's predecessors, or null.
-- Before a handler, $1 and $2 are ignored, and the limits of the handler's transaction stay.
-- One row: whether the level is read committed, and the inserted ids.
-- Indexes: inbox_pkey, inbox_key_pkey, inbox_process_pkey, inbox_suspect_pkey, external_effect_pkey.
with given as materialized (
  select {{limits}}, current_setting('transaction_isolation') = 'read committed' as read_committed,
         $5::text::text[] as event_ids, $6::text::text[] as types, $7::text::integer[] as partitions, $8::text::bigint[] as offsets,
         $9::text::timestamptz[] as record_times, $10::text::bytea[] as payload_hashes, $11::text::bytea[] as key_hashes,
         $12::text::text[] as other_ids
), live as materialized (
  select types, r.others and (r.process::text = any($13::text[]) and {{has_stopped}}) is not true as others
    from {{schema}}.inbox_route r where consumer = $3::text and topic = $4::text
), judged as (
  select e.*, bool_or(exists (select from live r where r.others or e.type = any(r.types))
                      or (select x.step from {{schema}}.external_effect x where x.consumer = $3::text and x.event_id = e.id order by x.step limit 1) is not null
                      or e.other_id <> '' and (select true from {{schema}}.inbox i -- only inbox_pkey gives this order without a sort
                           where i.consumer = (select $3::text) and i.event_id between e.other_id and e.other_id order by i.event_id limit 1) is not null
                      or exists (select from {{schema}}.inbox_key k where k.consumer = $3::text and k.topic = $4::text and k.key_hash = e.key_hash offset 0))
                over (partition by e.key_hash, case when e.key_hash = '' then e.n end order by e.n) as left_out
    from given, unnest(event_ids, types, partitions, offsets, record_times, payload_hashes, key_hashes, other_ids)
           with ordinality as e(id, type, kafka_partition, kafka_offset, record_time, payload_hash, key_hash, other_id, n)
   where read_committed
), skipped as (
  insert into {{schema}}.inbox
         (consumer, event_id, state, attempts, topic, kafka_partition, kafka_offset, record_time, payload_hash, unrouted_type, skip)
  select $3::text, id, 'done', 1, $4::text, nullif(kafka_partition, -1), nullif(kafka_offset, -1),
         nullif(record_time, '-infinity'), payload_hash, type, 'open'
    from judged
   where not left_out
   order by id collate "C"
      on conflict do nothing
  returning event_id
), cleared as (
  delete from {{schema}}.inbox_suspect where consumer = $3::text and event_id = any(array(select event_id from skipped))
)
select read_committed, array(select event_id from skipped)::text from given

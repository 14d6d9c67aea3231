-- Inserts the rows of events whose handlers have succeeded without a transaction, as a transaction of its own. It inserts all rows, or
-- none if an id is taken: after a kill, an event without its row would run after the later events of its key. It ignores a key that was
-- blocked meanwhile, because the handlers have run. Rows go in id order, like those of a batch, so the two cannot deadlock.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 topic. Arrays as text: $5 event_ids, $6 partitions,
-- $7 offsets, $8 record times, $9 SHA-256 of the payloads, $10 attempts, $11 the event_ids that middleware has acked after a
-- failure. Index: inbox_pkey.
with given as materialized (
  select {{limits}}, $5::text::text[] as event_ids
)
insert into {{schema}}.inbox (consumer, event_id, state, attempts, topic, kafka_partition, kafka_offset, record_time, payload_hash, headers)
select $3::text, id, 'done', attempts, $4::text, nullif(kafka_partition, -1), nullif(kafka_offset, -1), nullif(record_time, '-infinity'), payload_hash,
       case when id = any($11::text::text[]) then '{"millrace_poisoned": "true"}'::jsonb end -- header.PoisonedRowKey
  from given, unnest(event_ids, $6::text::integer[], $7::text::bigint[], $8::text::timestamptz[], $9::text::bytea[], $10::text::integer[])
         as e(id, kafka_partition, kafka_offset, record_time, payload_hash, attempts)
 where not exists (select from given, unnest(event_ids) as taken(id)
                    where (select true from {{schema}}.inbox i -- as in new_events.sql
                            where i.consumer = (select $3::text) and i.event_id between taken.id and taken.id order by i.event_id limit 1))
 order by id collate "C"

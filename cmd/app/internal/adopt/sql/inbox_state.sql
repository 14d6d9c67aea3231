-- Counts what a consumer's rollback depends on. $1 consumer, $2 topic, $3 the next offset of each partition as a JSON object.
-- One row: records of the import, events that wait for an attempt, events beyond the offsets, other dead letters,
-- all other rows. Index: inbox_pkey.
select {{records}} filter (where {{imported}}), count(*) filter (where state in ('parked', 'blocked')),
       count(*) filter (where not {{imported}} and kafka_offset >= coalesce(($3::text::jsonb ->> kafka_partition::text)::bigint, 0)),
       count(*) filter (where not {{imported}} and state = 'dead'), count(*) filter (where not {{imported}})
  from {{schema}}.inbox
 where consumer = $1::text and topic = $2::text

-- Lists dead, parked or blocked events without their payloads, oldest change first.
-- $1 to $11: see filter.sql. $12 updated_at, $13 consumer, $14 event_id of the last row of the page before; $15 most rows.
-- The states are literals: with a parameter no partial index would serve a plan that is made once for all states.
-- Index: inbox_dead_idx for the dead, inbox_key_idx for others.
select consumer, event_id, state, topic, kafka_partition, kafka_offset, record_time, record_key,
       coalesce(octet_length(payload), 0)::bigint, attempts, deaths, replays, due_at,
       error_class, first_error, last_error, created_at, updated_at, fingerprint, owner, corrected_by, replay_id::text,
       coalesce(headers ->> 'event_type', headers ->> 'name', ''), coalesce(headers ->> 'tenant', ''),
       {{running}}
  from {{schema}}.inbox i
 where state in ({{state}}) and {{filter}}
   and updated_at >= $12::timestamptz and (updated_at, consumer, event_id) > ($12::timestamptz, $13::text, $14::text)
 order by updated_at, consumer, event_id
 limit $15::integer

-- Reads all of one event of one consumer, in any state.
-- $1 consumer, $2 event_id. Rows: at most 1. Index: inbox_pkey.
select consumer, event_id, state, topic, kafka_partition, kafka_offset, record_time, record_key,
       coalesce(octet_length(payload), 0)::bigint, attempts, deaths, replays, due_at,
       error_class, first_error, last_error, created_at, updated_at, fingerprint, owner, corrected_by, replay_id::text,
       coalesce(headers ->> 'event_type', headers ->> 'name', ''), coalesce(headers ->> 'tenant', ''),
       {{running}},
       payload, headers is not null and payload is null, headers, stack, coalesce(skip, ''), coalesce(unrouted_type, ''),
       -- The column leaves out the round that has ended the event. Without a claim or a replay, there was none.
       greatest(rounds + (claim + replays > 0 and (state = 'done' or deaths > replays))::integer, 0)
  from {{schema}}.inbox i
 where consumer = (select $1::text) and event_id = $2::text

-- Sets a timer, or replaces the one that has its key. It repeats the parameters, because reading "excluded" needs the privilege to
-- read payloads.
-- $1 topic, $2 event_type, $3 key, $4 due_at, $5 to $13 the event's columns. No rows. Index: outbox_timer_pkey.
insert into {{schema}}.outbox_timer (topic, event_type, key, due_at,
                                     event_id, kind, aggregate_type, aggregate_id, event_version, tenant, partition_key, payload, metadata)
values ($1, $2, $3, $4, $5, $6, nullif($7::text, ''), nullif($8::text, ''), $9, nullif($10::text, ''), $11, $12, $13)
    on conflict (topic, event_type, key) do update
   set id = default, due_at = $4, event_id = $5, kind = $6, aggregate_type = nullif($7::text, ''), aggregate_id = nullif($8::text, ''),
       event_version = $9, tenant = nullif($10::text, ''), partition_key = $11, payload = $12, metadata = $13,
       failures = 0, retry_at = null, last_error = null

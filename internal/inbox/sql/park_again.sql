-- Parks an event again after a failed round and ends its claim. Waits for a running handler, up to the lock limit.
-- $1, $2: idle-in-transaction and lock limits as text with unit. $3 consumer, $4 event_id, $5 further attempts, $6 error class,
-- $7 first error of this round, $8 last error, $9 stack, $10 fingerprint, $11 claim, $12 milliseconds until it is due.
-- Rows: topic, key hash, whether the event has no key, whether a refill has placed it, and its rounds. None if it is no longer parked
-- or under another claim. Index: inbox_pkey.
with limits as materialized (
  select {{limits}}
)
update {{schema}}.inbox i
   set due_at = {{schema}}.clock() + $12::bigint * interval '1 millisecond', claim = i.claim + 1, rounds = i.rounds + 1,
       attempts = i.attempts + $5::integer, error_class = $6::text, first_error = coalesce(i.first_error, $7::text),
       last_error = $8::text, stack = nullif($9::text, ''), fingerprint = $10::text, updated_at = {{schema}}.clock()
  from limits
 where i.consumer = (select $3::text) and i.event_id = $4::text and (i.state = 'parked') is true and i.claim = $11::bigint
returning i.topic, i.key_hash, i.record_key is null, (i.sequence < 0) is true, i.rounds

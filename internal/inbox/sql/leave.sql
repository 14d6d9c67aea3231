-- Follows park.sql for an event that waits for a process with a route. The event has had no attempt, so it gets one extra round.
-- $1 consumer, $2 event_id, $3 type. Index: inbox_pkey.
update {{schema}}.inbox
   set unrouted_type = $3::text, attempts = 0, rounds = -1, error_class = null, first_error = null, last_error = null, fingerprint = null
 where consumer = (select $1::text) and event_id = $2::text

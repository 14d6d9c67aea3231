-- Gives a timer another time. It waits while the timer is being fired, and then finds no row.
-- $1 topic, $2 event_type, $3 key, $4 due_at. Changes at most one row. Index: outbox_timer_pkey.
update {{schema}}.outbox_timer
   set id = default, due_at = $4, failures = 0, retry_at = null, last_error = null
 where topic = $1 and event_type = $2 and key = $3

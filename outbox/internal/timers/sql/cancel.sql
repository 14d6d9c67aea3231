-- Removes a timer. It waits while the timer is being fired, and then finds no row.
-- $1 topic, $2 event_type, $3 key. Deletes at most one row. Index: outbox_timer_pkey.
delete from {{schema}}.outbox_timer where topic = $1 and event_type = $2 and key = $3

-- Says whether an event has taken effect.
-- $1 consumer, $2 event_id. One row. Index: inbox_pkey.
select exists (select from {{schema}}.inbox where consumer = $1::text and event_id = $2::text and state = 'done')

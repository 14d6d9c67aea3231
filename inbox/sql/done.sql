-- Says whether an event's transaction has committed, with an effect or as a skip.
-- $1 consumer, $2 event_id. One row. Index: inbox_pkey.
select exists (select from {{schema}}.inbox where consumer = $1::text and event_id = $2::text and state = 'done')

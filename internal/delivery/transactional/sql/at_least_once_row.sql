-- Finds the row that at-least-once mode has stored for a record without an event_id.
-- $1 consumer, $2 the record's derived id.
-- One row: whether that row exists, and whether the consumer has any row with a derived id. Index: inbox_pkey, as in new_events.sql.
select (select true from {{schema}}.inbox
         where consumer = (select $1::text) and event_id between $2::text and $2::text order by event_id limit 1) is true,
       (select true from {{schema}}.inbox
         where consumer = (select $1::text) and event_id between 'derived:' and 'derived:~' order by event_id limit 1) is true

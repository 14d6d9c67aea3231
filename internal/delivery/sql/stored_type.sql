-- Returns the type of the event with a derived id, or null. A pipeline's Publisher may have replaced the last 12 digits of that id.
-- $1 event_id. One row. Index: outbox_pkey.
select (select event_type from {{schema}}.outbox
         where event_id between left($1::text, -12) and left($1::text, -12) || 'ffffffffffff'
         order by event_id limit 1)

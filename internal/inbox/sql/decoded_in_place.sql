-- Gives a raw row the content of its event, after decoded_insert.sql, and makes it due.
-- $1 consumer, $2 the id of the raw row, $3 payload, $4 headers. Index: inbox_pkey.
update {{schema}}.inbox
   set payload = $3::bytea, headers = $4::jsonb, error_class = null, claim = claim + 1, due_at = {{schema}}.clock()
 where consumer = (select $1::text) and event_id = $2::text

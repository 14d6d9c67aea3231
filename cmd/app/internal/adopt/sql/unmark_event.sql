-- Deletes the inbox row of an event, if an import wrote it and nobody has changed it.
-- $1 consumer, $2 event_id. No rows. Index: inbox_pkey.
delete from {{schema}}.inbox where consumer = $1 and event_id = $2 and {{imported}}

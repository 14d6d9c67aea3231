-- Deletes the rows of events that a batch took but did not handle.
-- $1 consumer, $2 event_ids, $3 id of the transaction that took them. Index: inbox_pkey.
delete from {{schema}}.inbox
 where consumer = (select $1::text) and event_id = any($2::text[]) and xid = $3::xid8

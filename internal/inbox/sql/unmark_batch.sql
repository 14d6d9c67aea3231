-- Deletes the rows of events that a batch took but did not handle.
-- $1 consumer, $2 event_ids, $3 id of the transaction that took them. Index: inbox_pkey.
delete from {{schema}}.inbox
 where ctid = any(array(
       select (select ctid from {{schema}}.inbox where consumer = (select $1::text) and event_id = e.id and xid = $3::xid8) from unnest($2::text[]) e(id)))

-- Says whether the session is still in the transaction that has written the event's row.
-- $1 consumer, $2 event_id. One row. Index: inbox_pkey.
select exists (select from {{schema}}.inbox
                where consumer = (select $1::text) and event_id = $2::text and xmin = pg_current_xact_id_if_assigned()::xid)

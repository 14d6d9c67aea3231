-- Finds the erased events among some, and makes erasures wait until this transaction has ended.
-- $1 event_ids. Rows: event_id. Index: erased_event_pkey.
select {{schema}}.erased($1::text[])

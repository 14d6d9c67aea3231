-- Reads the inbox row of an event. $1 consumer, $2 event_id.
-- At most one row: the state, whether an import may replace the row. Index: inbox_pkey.
select state, {{imported}} from {{schema}}.inbox where consumer = $1 and event_id = $2

-- Says which events of a batch have a row, and whether this transaction has inserted it.
-- $1 consumer, $2 event_ids, $3 the transaction's id. Rows: event_id and whether it is this transaction's. Index: inbox_pkey.
select event_id, xid = $3::xid8
  from {{schema}}.inbox
 where consumer = (select $1::text) and event_id = any($2::text[])

-- Says which events of a batch have a row, and whether this transaction has inserted it.
-- $1 consumer, $2 event_ids, $3 the transaction's id. Rows: event_id and whether it is this transaction's. Index: inbox_pkey.
select i.event_id, i.xid = $3::xid8
  from (select distinct unnest($2::text[])) e(id)
 cross join lateral (select event_id, xid from {{schema}}.inbox where consumer = (select $1::text) and event_id = e.id offset 0) i

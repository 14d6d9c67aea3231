-- Finds the lease of a call, if a delivery has not released it.
-- $1 consumer, $2 event_id. Rows: at most 1, its end, and whether that has passed although the database takes writes. Index: inbox_call_pkey.
select lease_until, lease_until <= {{schema}}.clock() and current_setting('transaction_read_only') = 'off'
  from {{schema}}.inbox_call
 where consumer = $1::text and event_id = $2::text and holder is not null

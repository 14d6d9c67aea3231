-- Renews the lease of a call, unless another delivery has taken it.
-- $1 consumer, $2 event_id, $3 holder, $4 milliseconds of the lease. Index: inbox_call_pkey.
update {{schema}}.inbox_call
   set lease_until = {{schema}}.clock() + $4::bigint * interval '1 millisecond'
 where consumer = $1::text and event_id = $2::text and holder = $3::uuid

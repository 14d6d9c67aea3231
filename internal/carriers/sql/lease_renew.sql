-- Renews the reader's lease. $1 relay_id, $2 the end of the lease, $3 its new length in milliseconds.
-- Rows: the new lease_until, or none if it was lost. Index: outbox_relay_pkey.
update {{schema}}.outbox_relay set lease_until = {{schema}}.clock() + $3::bigint * interval '1 millisecond'
 where relay_id = $1::text::uuid and lease_until = $2::timestamptz
returning lease_until

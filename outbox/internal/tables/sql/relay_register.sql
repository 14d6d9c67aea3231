-- Registers a relay under a lease and returns the database's anchor.
-- $1 name, $2 lease in milliseconds. One row: relay_id, anchor. Index: outbox_relay_pkey.
insert into {{schema}}.outbox_relay (relay_id, name, lease_ms, lease_until)
values ({{relay_id}}, $1::text, $2::bigint, {{schema}}.clock() + $2::bigint * interval '1 millisecond')
returning relay_id::text, {{schema}}.anchor()

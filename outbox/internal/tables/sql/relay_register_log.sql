-- relay_register.sql for a relay whose broker is PostgreSQL. Other relays need no right to the column broker.
insert into {{schema}}.outbox_relay (relay_id, name, lease_ms, lease_until, broker)
values ($1::text::uuid, $2::text, $3::bigint, {{schema}}.clock() + $3::bigint * interval '1 millisecond', 'postgres')
returning {{schema}}.anchor()

-- relay_register.sql for a relay whose broker is PostgreSQL. Other relays need no privilege to the column broker.
insert into {{schema}}.outbox_relay (relay_id, name, lease_ms, lease_until, broker)
values ({{relay_id}}, $1::text, $2::bigint, {{schema}}.clock() + $2::bigint * interval '1 millisecond', 'postgres')
returning relay_id::text, {{schema}}.anchor()

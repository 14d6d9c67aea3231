-- Says whether Debezium is the carrier. No parameters. One row.
select exists (select from {{schema}}.outbox_carrier where carrier = 'debezium')

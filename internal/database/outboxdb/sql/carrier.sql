-- Says whether Debezium is the carrier. No parameters.
-- One row: that, and the last id of a timer, which is 0 for a role without that privilege. Index: none needed.
select exists (select from {{schema}}.outbox_carrier where carrier = 'debezium'),
       coalesce((select pg_sequence_last_value(s) from to_regclass('{{schema}}.outbox_timer_id_seq') s where has_sequence_privilege(s, 'select')), 0)

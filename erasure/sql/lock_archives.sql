-- Waits for other erasures that rewrite archives. One row. Index: none.
select pg_advisory_xact_lock('{{schema}}.erased_event'::regclass::oid::integer, 1)

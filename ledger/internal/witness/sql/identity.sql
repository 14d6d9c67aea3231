-- Identifies an inbox until its server restarts, or a restore replaces the table. It needs no privilege and works in every format.
-- One row. Index: none.
select concat_ws('/', (extract(epoch from pg_postmaster_start_time()) * 1e6)::bigint,
                 (select oid from pg_database where datname = current_database()), pg_relation_filenode('{{schema}}.inbox'))

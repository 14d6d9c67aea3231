-- How large the tables are that grow with every event. No parameters. Rows: table, bytes of it, bytes of its indexes, and whether it
-- has more dead rows than autovacuum leaves.
select c.relname, pg_table_size(c.oid), pg_indexes_size(c.oid), s.n_dead_tup > 5000 + 0.02 * greatest(c.reltuples, 0)
  from pg_class c join pg_stat_user_tables s on s.relid = c.oid
 where s.schemaname = 'millrace' and s.relname in ('outbox', 'outbox_receipt_batch', 'inbox')
 order by c.relname desc

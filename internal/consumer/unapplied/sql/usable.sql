-- Says whether the transaction's role can use the table. A failed statement would abort the handler's transaction.
-- $1 schema. One row: 1 or 0.
select count(*)
  from pg_catalog.pg_class c join pg_catalog.pg_namespace n on n.oid = c.relnamespace
 where n.nspname = $1::text and c.relname = 'inbox_unapplied_version' and pg_catalog.has_schema_privilege(n.oid, 'usage')
   and pg_catalog.has_table_privilege(c.oid, 'select') and pg_catalog.has_table_privilege(c.oid, 'insert')

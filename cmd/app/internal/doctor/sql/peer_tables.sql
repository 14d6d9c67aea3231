-- Lists the tables and views of a schema. $1 schema. Rows: name. Reads the catalog.
select c.relname from pg_class c join pg_namespace n on n.oid = c.relnamespace where n.nspname = $1::text and c.relkind in ('r', 'v')

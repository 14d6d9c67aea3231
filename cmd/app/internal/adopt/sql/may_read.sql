-- Checks that this role may read the tables $1, given as quoted names with their schemas. One row: whether that is so.
-- A cast to regclass would fail without the privilege to use the schema.
select coalesce(bool_and(has_schema_privilege(n.oid, 'usage') and has_table_privilege(c.oid, 'select')), false)
  from pg_class c
  join pg_namespace n on n.oid = c.relnamespace
 where c.relname = any(array(select (parse_ident(t))[2]::name from unnest($1::text[]) t))
   and format('%I.%I', n.nspname, c.relname) = any($1::text[])

-- Lists the transactions that have a lock on some tables. $1 schema, $2 the tables. Rows, from the catalogs: an id for each.
select distinct l.virtualtransaction
  from pg_locks l join pg_class c on c.oid = l.relation join pg_database d on d.oid = l.database
 where l.granted and d.datname = current_database() and c.relnamespace = to_regnamespace(quote_ident($1)) and c.relname = any($2::text[])

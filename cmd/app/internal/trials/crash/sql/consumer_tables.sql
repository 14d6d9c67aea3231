-- Lists the tables that a consumer writes: those of the inbox, and the journal's effects and balances.
-- $1 Millrace's schema, $2 the journal's schema. One row: an array of quoted names. Index: none.
select array_agg(format('%I.%I', schemaname, tablename))
  from pg_tables
 where schemaname = $1::text and tablename like 'inbox%' or schemaname = $2::text and tablename in ('effect', 'balance')

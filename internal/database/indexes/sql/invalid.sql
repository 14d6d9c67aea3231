-- Lists the schema's invalid indexes. Rows, from the catalogs: the name, and a sentence with the remedy.
-- An interrupted REINDEX CONCURRENTLY leaves a copy named *_ccnew or *_ccold, which nothing needs.
select relname::text as name,
       format('index %1$s.%2$I is invalid, so no query uses it. Unless it is still being built, run: %3$s INDEX CONCURRENTLY %1$s.%2$I',
              relnamespace::regnamespace, relname, case when relname ~ '_cc(new|old)[0-9]*$' then 'DROP' else 'REINDEX' end) as problem
  from pg_index join pg_class on oid = indexrelid
 where relnamespace = to_regnamespace('{{schema}}') and not indisvalid
 order by relname

-- Reports whether the server's lock table, which all databases share, has room for every transaction that is about to create a
-- schema. Each holds the advisory lock ($1, 1), and needs under 1,000 locks. One row, from the catalogs.
select count(*) + 1000 * count(*) filter (where locktype = 'advisory' and classid = $1::bigint::oid and objid = 1 and objsubid = 2)
       <= current_setting('max_locks_per_transaction')::bigint * current_setting('max_connections')::bigint
  from pg_catalog.pg_locks

-- Measures the pressure on the database from the catalogs. A transaction that waits for a row is found by its table locks.
-- $1 schema. One row: the slowest replica's lag in ms, and how many transactions that use the tables wait for a lock.
-- The readers of logical slots and pg_receivewal are listed as replicas too, but no failover depends on what they have replayed.
select (select coalesce(max(extract(epoch from r.replay_lag)) * 1000, 0)::bigint
          from pg_stat_replication r
         where r.replay_lsn is not null
           and not exists (select from pg_replication_slots s where s.active_pid = r.pid and s.slot_type = 'logical')),
       (select count(distinct w.pid)
          from pg_locks w
         where not w.granted and w.pid <> pg_backend_pid()
           and exists (select from pg_locks l
                         join pg_class c on c.oid = l.relation
                        where l.pid = w.pid and l.database = (select oid from pg_database where datname = current_database())
                          and c.relnamespace = to_regnamespace(quote_ident($1::text))
                          and c.relname not in ('ledger_control', 'retention_control')))

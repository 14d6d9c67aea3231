-- Counts the connected standbys, without logical subscribers.
-- No parameters. One row. It reads only columns that every role may see.
select count(*)
  from pg_stat_replication r
 where not exists (select from pg_replication_slots s where s.active_pid = r.pid and s.slot_type = 'logical')

-- Shows who reads tables, without a scan of its own. $1 messages tables, $2 their offsets tables, or '' for the queue layout.
-- One row for each table, in that order: its count of scans, whether an open transaction has selected FOR UPDATE from it or from
-- its offsets, and whether one has read its offsets. pg_dump locks every table until it ends, and is no subscriber.
with held as materialized (
  select l.relation, l.mode
    from pg_locks l
    join pg_stat_activity a using (pid)
   where a.datname = current_database() and a.application_name <> 'pg_dump'
), scans as materialized (
  select coalesce(pg_partition_root(relid), relid) as root, seq_scan + coalesce(idx_scan, 0) as scans from pg_stat_user_tables
)
select (select coalesce(sum(scans), 0)::bigint from scans where root = t.messages::regclass),
       exists (select from held where mode = 'RowShareLock' and relation = coalesce(nullif(t.offsets, ''), t.messages)::regclass),
       exists (select from held where mode = 'AccessShareLock' and relation = nullif(t.offsets, '')::regclass)
  from unnest($1::text[], $2::text[]) with ordinality t(messages, offsets, n)
 order by t.n

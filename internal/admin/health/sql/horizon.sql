-- Lists the transactions of all databases that hold the horizon back, oldest first. Those whose age this role may not see come last.
-- Their statements are not read. Vacuum and similar work is left out, because nothing waits for it. No parameters. Rows: a description of
-- the session, age in milliseconds or null.
select format('pid %s (%s in %s, %s, %s)', a.pid, coalesce(nullif(a.application_name, ''), 'no application name'), coalesce(a.datname, 'no database'),
              coalesce(a.state, 'unknown'), case when a.backend_xid is null then 'reads' else 'writes' end),
       (extract(epoch from clock_timestamp() - a.xact_start) * 1000)::bigint
  from pg_stat_activity a
 where (a.backend_xid is not null or a.backend_xmin is not null) and a.pid <> pg_backend_pid()
   and coalesce(a.backend_type, 'client backend') not in ('autovacuum worker', 'walsender')
 order by a.xact_start nulls last, a.pid
 limit 1000

-- Describes the oldest transactions that hold a lock on the tables $1. One row: the text.
select coalesce(string_agg(format('pid %s (%s)', pid, concat_ws(', ', usename, nullif(application_name, ''), state)), ', '), 'other sessions')
  from (select * from pg_stat_activity a
         where a.pid <> pg_backend_pid() and a.datname = current_database()
           and a.pid in (select pid from pg_locks where granted and relation = any($1::text[]::regclass[]))
         order by xact_start limit 3) a

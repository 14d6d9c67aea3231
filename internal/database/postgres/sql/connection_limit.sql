-- Finds the lowest limit on this role's connections to this database. No parameters. One row: the limit, and whose it is.
-- A superuser is bound only by max_connections. reserved_connections exists from PostgreSQL 16.
select l.n, l.whose
  from pg_roles r, pg_database d, lateral (values
       (case when not r.rolsuper then r.rolconnlimit end, 'the role ' || r.rolname),
       (case when not r.rolsuper then d.datconnlimit end, 'the database ' || d.datname),
       (current_setting('max_connections')::integer - case when r.rolsuper then 0 else
          current_setting('superuser_reserved_connections')::integer + coalesce(current_setting('reserved_connections', true)::integer, 0) end,
        'the server')) l(n, whose)
 where r.rolname = session_user and d.datname = current_database() and l.n >= 0
 order by l.n limit 1

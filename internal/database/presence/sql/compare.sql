-- Enlists a process's names while its lock is held, and withdraws them otherwise. Returns the names of other processes whose lock is free.
-- It also deletes the rows from before a restart, and those that came with a copy of the database. While nothing changes, it writes nothing.
-- $1 the process's lock, $2 and $3 its scopes and names, $4 the names of others to delete.
-- At least one row: whether the process's lock is held, and an absent scope and name or two empty strings. The table is tiny.
with own as materialized (
  select not pg_try_advisory_xact_lock($1::bigint) as held
), wanted as materialized (
  select w.scope, w.name from own, unnest($2::text::text[], $3::text::text[]) w (scope, name) where own.held
), valid as materialized (
  select scope, name, lock
    from {{schema}}.process_presence p
   where server_started = pg_postmaster_start_time() and database = current_database()::text and name <> all($4::text::text[])
     and (lock <> $1::bigint or exists (select from wanted w where w.scope = p.scope and w.name = p.name))
), withdrawn as (
  delete from {{schema}}.process_presence p where not exists (select from valid v where v.scope = p.scope and v.name = p.name)
), enlisted as (
  insert into {{schema}}.process_presence (scope, name, lock)
  select scope, name, $1::bigint from wanted w where not exists (select from valid v where v.scope = w.scope and v.name = w.name)
      on conflict do nothing
), others as materialized (
  select distinct lock from valid where lock <> $1::bigint
), free as materialized (
  select lock from others where pg_try_advisory_xact_lock(lock)
)
select own.held, coalesce(v.scope, ''), coalesce(v.name, '')
  from own left join (valid v join free using (lock)) on true

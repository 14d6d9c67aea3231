-- Lists the message tables of watermill-sql that "millrace adopt" has not taken over. Their names can be configured, so it
-- goes by their columns. It reads only the catalog, which needs no privileges. One row: at most 20 names, or ''.
select coalesce(string_agg(name, ', ' order by name), '') from (
  select c.oid::regclass::text as name
  from pg_class c
  where c.relkind = 'r' and c.relpersistence <> 't'
    and c.oid in (select attrelid from pg_attribute
                  where attname in ('offset', 'uuid', 'payload', 'metadata') group by attrelid having count(*) = 4)
    and not exists (select from pg_trigger where tgrelid = c.oid and tgname = 'millrace_adopt')
  order by 1 limit 20) tables

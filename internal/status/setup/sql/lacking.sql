-- Lists the privileges that the connected role lacks in the schema $1. The other parameters are parallel arrays: $2 kinds (table,
-- function or sequence), $3 names, $4 privileges, $5 columns separated by spaces ('' for the whole table).
-- Rows: the privilege's number from 1, the lacking columns, and whether the object or a column does not exist. The role must be able
-- to use the schema. It reads only the catalogs, so it waits for no table.
select r.n, coalesce(c.lacking, ''), o.id is null or c.absent is true
  from unnest($2::text[], $3::text[], $4::text[], $5::text[]) with ordinality r(kind, object, privilege, columns, n)
 cross join lateral (
       select case when kind = 'function' then to_regprocedure(name)::oid else to_regclass(name)::oid end as id
         from concat(quote_ident($1::text), '.', object) name offset 0) o
 cross join lateral (
       select string_agg(name, ' ' order by k) as lacking, bool_or(number is null) as absent
         from unnest(string_to_array(r.columns, ' ')) with ordinality u(name, k),
              lateral (select (select attnum from pg_attribute where attrelid = o.id and attname = name::name) as number offset 0) a
        where has_column_privilege(o.id, number, r.privilege) is not true) c
 where case when r.columns <> '' then c.lacking is null
            when kind = 'table' then has_table_privilege(o.id, privilege)
            when kind = 'function' then has_function_privilege(o.id, privilege)
            when privilege = 'SELECT' then has_sequence_privilege(o.id, 'SELECT, USAGE') -- either lets the role look at it
            else has_sequence_privilege(o.id, privilege) end is not true
 order by r.n

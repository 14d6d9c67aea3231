-- Looks roles up in the catalogs. $1 names, $2 schema.
-- Rows: name, whether the role exists, and whether it is a superuser or has the privileges of the outbox's owner.
select n.name, r.oid is not null,
       coalesce(r.rolsuper or pg_has_role(r.oid, (select c.relowner from pg_class c where c.oid = to_regclass(quote_ident($2) || '.outbox')), 'usage'), false)
  from unnest($1::text[]) n(name)
  left join pg_roles r on r.rolname = n.name
 order by n.name

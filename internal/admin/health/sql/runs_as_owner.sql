-- Reports whether services must run with the privileges of the outbox's owner, as this role does. That is so if no other role was granted
-- INSERT on the outbox or the inbox. $1 schema. One row, from the catalogs.
with writable as (
  select c.* from pg_class c where c.relnamespace = to_regnamespace(quote_ident($1)) and c.relname in ('outbox', 'inbox')
)
select exists (select from writable where relname = 'outbox' and pg_has_role(relowner, 'usage'))
       and not exists (select from writable c join pg_attribute a on a.attrelid = c.oid,
                                   lateral (values (c.relacl), (a.attacl)) acls (acl), aclexplode(acl) g
                        where g.privilege_type = 'INSERT' and g.grantee <> c.relowner)

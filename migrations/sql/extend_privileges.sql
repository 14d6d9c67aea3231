-- Gives the privileges on added objects, so that an upgrade needs no grants. It leaves out what does not exist yet, and what the
-- connected role does not own. Nobody may pass a privilege on.
do $$
declare
  heir constant oid := (select relowner from pg_class where oid = to_regclass('{{schema}}.outbox'));
  r    record;
begin
  for r in
    with holder (purpose, grantee) as (
      select m.purpose, g.grantee
        from (values {{marks}}) m (purpose, privilege, object, part)
        join pg_class c on c.oid = to_regclass('{{schema}}.' || m.object)
        join pg_attribute a on a.attrelid = c.oid and a.attname = m.part,
             lateral (values (c.relacl), (a.attacl)) acls (acl), aclexplode(acl) g
       where g.privilege_type = m.privilege
    ), wanted (grantee, kind, object, privilege, part) as (
      -- A role that has the mark of a purpose gets that purpose's added privileges. Without "named", only PUBLIC does.
      select h.grantee, n.kind, n.object, n.privilege, n.part
        from (values
          {{added}}
        ) n (purpose, named, kind, object, privilege, part) join holder h using (purpose)
       where n.named or h.grantee = 0
      union
      -- The owner of the outbox may use every object, also one that has stayed with the role that migrated.
      select heir, kind, object, privilege, ''
        from (values
          ('table', '{SELECT,INSERT,UPDATE,DELETE}', '{{tables}}'),
          ('sequence', '{USAGE,SELECT,UPDATE}', '{{sequences}}'),
          ('function', '{EXECUTE}', '{{functions}}')
        ) o (kind, privileges, objects), unnest(privileges::text[]) privilege, unnest(string_to_array(objects, ';')) object
    )
    select w.*, o.id
      from wanted w, lateral (
             select oid, relowner, relacl from pg_class where oid = case when w.kind <> 'function' then to_regclass('{{schema}}.' || w.object) end
             union all
             select oid, proowner, proacl from pg_proc where oid = case when w.kind = 'function' then to_regprocedure('{{schema}}.' || w.object) end
           ) o (id, owner, acl)
     where w.grantee <> o.owner and pg_has_role(o.owner, 'usage')
       and not exists (select from aclexplode(o.acl) g where g.grantee = w.grantee and g.privilege_type = w.privilege)
     order by w.part -- a privilege on a table comes first, because it covers the columns
  loop
    continue when r.part <> '' and not exists (
      select from pg_class c join pg_attribute a on a.attrelid = c.oid and a.attname = r.part
       where c.oid = r.id and not exists (select from (values (c.relacl), (a.attacl)) acls (acl), aclexplode(acl) g
                                           where g.grantee = r.grantee and g.privilege_type = r.privilege));
    execute format('grant %s %s on %s {{schema}}.%s to %s', r.privilege, '(' || nullif(r.part, '') || ')', r.kind, r.object,
                   case r.grantee when 0 then 'public' else r.grantee::regrole::text end);
  end loop;
end
$$;

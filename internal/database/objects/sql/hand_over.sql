-- Gives the added objects to the owner of the tables, with that role's default privileges. Earlier objects keep their owners.
do $$
declare
  earlier constant oid[] := current_setting('millrace.earlier_objects');
  me      constant oid := (select oid from pg_roles where rolname = current_user);
  -- Before the first migration, only the version table has an owner.
  heir    constant oid := (select relowner from pg_class
                            where oid in (to_regclass('{{schema}}.outbox'), to_regclass('{{schema}}.schema_version')) and oid = any(earlier)
                            order by relname limit 1);
  added   record;
  granted record;
begin
  if heir is null or heir = me then
    return;
  end if;
  if not pg_has_role(heir, 'usage') then
    raise insufficient_privilege using message = format('%I could not use them afterwards', current_user);
  end if;
  for added in
    with object as (
{{objects}})
    select * from object
     where owner in (me, heir) and id <> all(earlier) -- a migration may have chosen the heir itself
       -- A view or a security definer function works with its owner's privileges. It would fail if the heir could not use an earlier object.
       and not (lends_privileges and exists (
             select from object o
              where o.id = any(earlier) and not pg_has_role(heir, o.owner, 'usage')
                and case o.kind when 'function' then not has_function_privilege(heir, o.id, 'execute') else true end))
     order by kind desc -- a table comes before its sequence
  loop
    execute format('alter %s %s owner to %s', added.kind, added.identity, heir::regrole);
    for granted in
      select g.* from pg_default_acl d, aclexplode(d.defaclacl) g
       where d.defaclrole = heir and d.defaclnamespace in (0, to_regnamespace('{{schema}}')::oid) and g.grantee <> heir
         and d.defaclobjtype::text = case added.kind when 'function' then 'f' when 'sequence' then 'S' else 'r' end
         and not (added.kind = 'function' and g.grantee = 0) -- the migration has decided whether PUBLIC may call it
    loop
      execute format('grant %s on %s %s to %s %s', granted.privilege_type, replace(added.kind, 'view', 'table'), added.identity,
                     case granted.grantee when 0 then 'public' else granted.grantee::regrole::text end,
                     case when granted.is_grantable then 'with grant option' end);
    end loop;
  end loop;
exception when insufficient_privilege then
  raise warning 'any added objects stay with %, although % owns the tables: %', current_user, heir::regrole, sqlerrm
    using hint = 'Run "millrace doctor", which prints the statements that change their owner.';
end
$$;

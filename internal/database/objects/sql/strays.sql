-- Lists the objects that do not belong to the owner of the outbox. No parameters. Rows, from the catalogs: the fields of Stray.
with object as (
{{objects}})
select o.name, o.owner::regrole::text, outbox.owner::regrole::text,
       format('alter %s %s owner to %s;', o.kind, o.identity, outbox.owner::regrole),
       (select coalesce(min(u.name), '') from object u
         where u.lends_privileges
           and not case o.kind when 'function' then has_function_privilege(u.owner, o.id, 'execute')
                               when 'sequence' then has_sequence_privilege(u.owner, o.id, 'usage, select, update')
                               else has_any_column_privilege(u.owner, o.id, 'select, insert, update') end
           and case u.kind
                 when 'function' then (select prosrc ~ ('{{schema}}[.]' || o.name || '[^a-z0-9_]') from pg_proc where oid = u.id)
                 -- A view calls functions with its reader's privileges.
                 else exists (select from pg_rewrite r join pg_depend d on d.classid = 'pg_rewrite'::regclass and d.objid = r.oid
                               where r.ev_class = u.id and d.refclassid = 'pg_class'::regclass and d.refobjid = o.id and o.id <> u.id) end),
       case when has_schema_privilege(outbox.owner, '{{schema}}'::regnamespace, 'create') or current_setting('is_superuser')::boolean then ''
            else format('grant create on schema %s to %s;', '{{schema}}'::regnamespace, outbox.owner::regrole) end
  from object o, object outbox
 where outbox.kind = 'table' and outbox.name = 'outbox' and o.owner <> outbox.owner and not o.follows_table
   -- If the owner has a function of that name, then this one is the user's, with other arguments.
   and not exists (select from object twin where twin.kind = o.kind and twin.name = o.name and twin.owner = outbox.owner)
 order by o.kind desc, o.name

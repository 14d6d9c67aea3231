-- Millrace's objects, with the tables that "migrate down" keeps and the functions of "adopt import".
with relation as (
  select * from pg_class
   where relnamespace = to_regnamespace('{{schema}}') and relkind in ('r', 'p', 'v', 'S')
     and (relname = any('{{{relations}}}') or relname ~ '^kept_[0-9]+_')
)
select oid as id, relname::text as name, relowner as owner, relkind = 'v' as lends_privileges, false as follows_table,
       case relkind when 'v' then 'view' when 'S' then 'sequence' else 'table' end as kind,
       (pg_identify_object('pg_class'::regclass, oid, 0)).identity
  from relation
union all
select s.oid, s.relname::text, s.relowner, false, true, 'sequence', (pg_identify_object('pg_class'::regclass, s.oid, 0)).identity
  from relation t
  join pg_depend d on d.refclassid = 'pg_class'::regclass and d.refobjid = t.oid and d.classid = 'pg_class'::regclass and d.deptype = 'i'
  join pg_class s on s.oid = d.objid and s.relkind = 'S'
union all
select oid, proname::text, proowner, prosecdef, false, 'function', (pg_identify_object('pg_proc'::regclass, oid, 0)).identity
  from pg_proc
 where pronamespace = to_regnamespace('{{schema}}') and prokind = 'f'
   and proname = any('{{{functions}},adopt_read,adopt_write,adopt_redirect}')

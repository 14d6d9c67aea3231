-- Checks that replacing a column of the offsets table $1 would lose no view, index, default or grant. One row: whether that is so.
select a.attacl is null and not exists (
         select from pg_depend d
          where (d.refclassid, d.refobjid, d.refobjsubid) = ('pg_class'::regclass, a.attrelid, a.attnum)
            and not exists (select from pg_constraint c where d.classid = 'pg_constraint'::regclass and c.oid = d.objid and c.contype = 'n'))
       and pg_has_role((select relowner from pg_class where oid = a.attrelid), 'usage')
  from pg_attribute a
 where a.attrelid = $1::text::regclass and a.attname = 'last_processed_transaction_id'

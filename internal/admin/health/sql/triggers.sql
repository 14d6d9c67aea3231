-- Lists Millrace's triggers that fire less often than the migrations have set. check_event must also fire for a replica's writes.
-- Operators switch outbox_wake_up, and the carrier switches the outbox's obey_carrier, so both are left out.
-- $1 schema, $2 Millrace's functions. Rows: the statement that restores a trigger. Reads the catalog.
select format('alter table %I.%I enable %strigger %I', n.nspname, c.relname, case t.tgname when 'check_event' then 'always ' end, t.tgname)
  from pg_trigger t
  join pg_class c on c.oid = t.tgrelid
  join pg_namespace n on n.oid = c.relnamespace
  join pg_proc f on f.oid = t.tgfoid
 where n.nspname = $1::text and f.pronamespace = n.oid and f.proname = any($2::text[])
   and t.tgname <> 'outbox_wake_up' and (c.relname, t.tgname) <> ('outbox', 'obey_carrier')
   and t.tgenabled <> 'A' and (t.tgenabled <> 'O' or t.tgname = 'check_event')
 order by c.relname, t.tgname

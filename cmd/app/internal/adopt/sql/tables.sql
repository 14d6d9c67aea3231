-- Finds the tables of watermill-sql by their columns, because their names can be configured.
-- Rows: quoted name, schema, name, whether the search path finds it, kind, type of the payload, argument of the trigger or '',
-- whether the trigger fires, schema of its function, most characters of the uuid.
select format('%I.%I', n.nspname, c.relname), n.nspname, c.relname, pg_table_is_visible(c.oid),
       case when 'offset_acked' = any(a.names) then 'groups' when 'acked' = any(a.names) then 'queue' else 'offset' end,
       coalesce(a.payload, ''), coalesce(convert_from(btrim(t.tgargs, decode('00', 'hex')), getdatabaseencoding()), ''),
       coalesce(t.tgenabled in ('O', 'A'), false), coalesce(home.nspname, ''), coalesce(a.uuid_length, 2147483647)
  from pg_class c
  join pg_namespace n on n.oid = c.relnamespace
 cross join lateral (
       select array_agg(attname::text) as names, min(format_type(atttypid, null)) filter (where attname = 'payload') as payload,
              min(nullif(greatest(atttypmod, typtypmod), -1) - 4) filter (where attname = 'uuid') as uuid_length
         from pg_attribute join pg_type on pg_type.oid = atttypid
        where attrelid = c.oid and attnum > 0 and not attisdropped) a
  left join pg_trigger t on t.tgrelid = c.oid and t.tgname = 'millrace_adopt'
  left join pg_proc p on p.oid = t.tgfoid
  left join pg_namespace home on home.oid = p.pronamespace
 where c.relkind in ('r', 'p') and not c.relispartition and c.relpersistence <> 't'
   and (a.names @> '{offset,uuid,payload,metadata}' and a.names && '{acked,transaction_id}'
        or a.names @> '{consumer_group,offset_acked,last_processed_transaction_id}')
 order by 2, 3

-- Refuses a schema in which other objects have names that the migrations need.
do $$
declare
  home  constant oid := to_regnamespace('{{schema}}');
  names constant name[] := '{{{relations}}}';
  taken text[];
begin
  select array_agg(format('%s "%s"', (pg_identify_object(catalog, id, 0)).type, name) order by name) into taken from (
    select tableoid, oid, relname from pg_class where relnamespace = home and relname = any(names)
    union all
    select tableoid, oid, typname from pg_type where typnamespace = home and typname = any(names) and typrelid = 0
    union all
    select tableoid, oid, conname from pg_constraint where connamespace = home and conname = any('{{{constraints}}}')
    union all
    select tableoid, oid, proname from pg_proc where pronamespace = home and proname = any('{{{functions}}}')
    union all
    select p.tableoid, p.oid, p.proname from unnest('{{{signatures}}}'::text[]) signature
      join pg_proc p on p.oid = to_regprocedure('{{schema}}.' || signature)
  ) o (catalog, id, name);
  if taken is not null then
    raise duplicate_table using message = format(
      'schema {{schema}} already has %s%s, and Millrace needs these names: rename the objects, or give Millrace a schema of its own',
      array_to_string(taken[:10], ', '), case when cardinality(taken) > 10 then format(' and %s more', cardinality(taken) - 10) end),
      hint = 'If these objects are Millrace''s, see their version with "millrace migrate status".';
  end if;
end
$$;

-- Does nothing from version {{to}} on, and refuses any other version than {{from}}. The lock keeps "millrace migrate up" out meanwhile.
do $script$
begin
  declare
    version bigint := 0;
    kept    text;
  begin
    perform pg_advisory_xact_lock({{lock}});
{{own version table}}
    if to_regclass('{{schema}}.schema_version') is not null then
      select coalesce(max(version_id), 0) into version from {{schema}}.schema_version;
    end if;
    if version >= {{to}} then
      raise notice 'Millrace''s tables have version % already', version;
      return;
    end if;
    if version <> {{from}} then
      raise exception 'Millrace''s tables have version %, but this script starts from {{from}}', version
        using hint = 'Print the script again: millrace migrate sql --from ' || version;
    end if;
    select min(relname) into kept from pg_class
     where relnamespace = to_regnamespace('{{schema}}') and relkind = 'r' and relname ~ '^kept_[0-9]+_';
    if kept is not null then
      raise exception 'table % holds decisions that "millrace migrate down" has kept', kept
        using hint = 'Run "millrace migrate up" instead, which puts them back.';
    end if;
  end;

{{migrations}}
end
$script$;

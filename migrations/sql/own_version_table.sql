-- Refuses the version table of another tool. Without Millrace's tables, Millrace's own has a comment, or no version but 0.
do $$
declare
  versions constant regclass := to_regclass('{{schema}}.schema_version');
begin
  if versions is null or to_regclass('{{schema}}.outbox_shard') is not null or obj_description(versions, 'pg_class') ~ '^version [0-9]+$' then
    return;
  end if;
  if exists (select from pg_attribute where attrelid = versions and attname = 'version_id') then
    if not exists (select from {{schema}}.schema_version where version_id > 0) then
      return;
    end if;
  end if;
  raise duplicate_table using message =
    'schema {{schema}} already has table "schema_version", which is not Millrace''s: give Millrace a schema of its own';
end
$$;

-- If the schema has other tables than Millrace's, the roles keep their right to create more.
do {{quote}} begin
  if not exists (select from pg_catalog.pg_class where relnamespace = '{{schema}}'::regnamespace and relkind in ('r', 'p')
                    and relname <> all('{{{tables}}}') and relname !~ '^kept_[0-9]+_') then
    revoke all on schema {{schema}} from {{roles}};
  end if;
end {{quote}};

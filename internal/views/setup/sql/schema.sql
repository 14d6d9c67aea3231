-- Describes the schema $1 from the catalogs, which every role may read. The version is in the comment of schema_version.
-- One row: the connected role, whether the schema has an outbox, whether the role may use the schema, and the version or null.
select current_user::text,
       exists (select from pg_class where relnamespace = s.id and relname = 'outbox'),
       has_schema_privilege(s.id, 'USAGE') is true,
       (select substring(obj_description(oid, 'pg_class') from '^version ([0-9]{1,9})$')::integer
          from pg_class where relnamespace = s.id and relname = 'schema_version')
  from (select (select oid from pg_namespace where nspname = $1::text::name) as id) s

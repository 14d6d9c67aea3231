-- Describes the schema $1 from the catalogs. The version is in the comment of schema_version, and some servers hide comments.
-- One row: the connected role, whether the schema has an outbox, whether the role may use the schema, whether comments are hidden,
-- and the version or null.
select current_user::text,
       exists (select from pg_class where relnamespace = s.id and relname = 'outbox'),
       has_schema_privilege(s.id, 'USAGE') is true,
       s.hidden,
       (select substring(obj_description(oid, 'pg_class') from '^version ([0-9]{1,9})$')::integer
          from pg_class where relnamespace = s.id and relname = 'schema_version' and not s.hidden)
  from (select (select oid from pg_namespace where nspname = $1::text::name) as id,
               not has_table_privilege('pg_catalog.pg_description', 'SELECT') as hidden) s

-- Lets a handlers.Sequence tell the version of a skipped correction from a gap. This migration locks no existing table.

-- +goose Up
create table {{schema}}.inbox_unapplied_version (
  consumer       text collate "C" not null,
  aggregate_hash bytea not null, -- as in external_effect
  version        bigint not null,
  primary key (consumer, aggregate_hash, version)
);

-- Consumers get the rights. PUBLIC gets nothing, and nobody may pass a right on.
-- +goose StatementBegin
do $$
declare
  statement text;
begin
  for statement in
    select distinct pg_catalog.concat('grant select, insert on {{schema}}.inbox_unapplied_version to ', g.grantee::regrole)
      from pg_catalog.pg_class c
      join pg_catalog.pg_attribute a on a.attrelid = c.oid and a.attname = 'kind',
           lateral (values (c.relacl), (a.attacl)) acls (acl), pg_catalog.aclexplode(acl) g
     where c.relnamespace = '{{schema}}'::regnamespace and c.relname = 'inbox_duplicate'
       and g.privilege_type = 'INSERT' and g.grantee not in (0, c.relowner)
  loop
    execute statement;
  end loop;
end
$$;
-- +goose StatementEnd

-- +goose Down
drop table {{schema}}.inbox_unapplied_version;

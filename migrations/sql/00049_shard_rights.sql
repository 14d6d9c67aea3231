-- A writer counts the shards, to keep the order of events without a key.

-- +goose Up
-- A role that may insert events gets the right, unless it reads the whole table. PUBLIC gets nothing, and nobody may pass the right on.
-- +goose StatementBegin
do $$
declare
  writer regrole;
begin
  for writer in
    select distinct g.grantee
      from pg_catalog.pg_class c join pg_catalog.pg_attribute a on a.attrelid = c.oid and a.attname = 'event_id',
           lateral (values (c.relacl), (a.attacl)) acls (acl), pg_catalog.aclexplode(acl) g
     where c.oid = '{{schema}}.outbox'::regclass and g.privilege_type = 'INSERT' and g.grantee not in (0, c.relowner)
       and not pg_catalog.has_table_privilege(g.grantee, '{{schema}}.outbox_shard', 'SELECT')
  loop
    execute pg_catalog.concat('grant select (shard) on {{schema}}.outbox_shard to ', writer);
  end loop;
end
$$;
-- +goose StatementEnd

-- +goose Down
-- The right stays, because it reveals no event.

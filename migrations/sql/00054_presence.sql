-- Lets processes see within seconds that another one was killed. This migration locks no existing table.

-- +goose Up
create unlogged table {{schema}}.process_presence (
  scope          text collate "C" not null, -- 'relay', 'cursor', or 'group ' and a consumer group
  name           text collate "C" not null, -- a relay_id, a cursor's owner, or the id of a member of that group
  lock           bigint not null, -- the advisory lock that the process holds
  server_started timestamptz not null default pg_catalog.pg_postmaster_start_time(), -- a restart frees all locks
  database       text not null default pg_catalog.current_database(), -- a copy of the database has none of the locks
  primary key (scope, name)
);

-- Other processes end the work that a row names. So only a role that can do that work may write the row.
-- No purpose may update the table, but the owner's default privileges can allow it.
-- +goose StatementBegin
create function {{schema}}.guard_presence() returns trigger language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
  allowed boolean;
begin
  if new.scope = 'relay' then
    allowed := has_column_privilege('{{schema}}.outbox_relay', 'lease_until', 'update');
  else
    allowed := has_column_privilege('{{schema}}.inbox', 'claim', 'update');
  end if;
  if not allowed then
    raise insufficient_privilege using message = concat('permission denied for the scope ', new.scope, ' of table process_presence');
  end if;
  return new;
end
$$;
-- +goose StatementEnd
revoke execute on function {{schema}}.guard_presence from public;
create trigger guard_presence before insert or update on {{schema}}.process_presence for each row execute function {{schema}}.guard_presence();

-- Relays and consumers get the rights. PUBLIC gets nothing, and nobody may pass a right on.
-- +goose StatementBegin
do $$
declare
  statement text;
begin
  for statement in
    select distinct pg_catalog.concat('grant select, delete, insert (scope, name, lock) on {{schema}}.process_presence to ', g.grantee::regrole)
      from (values ('outbox_relay', 'lease_until'), ('inbox', 'claim')) n (neighbour, part)
      join pg_catalog.pg_class c on c.relnamespace = '{{schema}}'::regnamespace and c.relname = n.neighbour
      join pg_catalog.pg_attribute a on a.attrelid = c.oid and a.attname = n.part,
           lateral (values (c.relacl), (a.attacl)) acls (acl), pg_catalog.aclexplode(acl) g
     where g.privilege_type = 'UPDATE' and g.grantee not in (0, c.relowner)
  loop
    execute statement;
  end loop;
end
$$;
-- +goose StatementEnd

-- +goose Down
drop table {{schema}}.process_presence;
drop function {{schema}}.guard_presence;

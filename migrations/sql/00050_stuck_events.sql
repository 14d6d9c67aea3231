-- Notes of the events that a consumer with NoTransaction keeps nacking, or has been handling for long. Such an event usually has no
-- inbox row. Also a list of poison copies. This migration locks no existing table.

-- +goose Up
create table {{schema}}.inbox_stuck (
  consumer        text collate "C" not null,
  event_id        text collate "C" not null, -- the id that its inbox row gets
  subscription    uuid not null, -- has written the note; after a rebalance, two can have one
  sent_id         text collate "C", -- the event_id in its metadata
  message_uuid    text not null,
  topic           text not null,
  kafka_partition integer,
  kafka_offset    bigint,
  payload_hash    bytea not null,
  aggregate_hash  bytea,
  state           text not null check (state in ('nacked', 'running')),
  since           timestamptz not null,
  last_error      text, -- null = unknown or erased
  lease_until     timestamptz not null, -- the note counts until then
  set_aside_at    timestamptz, -- an operator has asked for a dead letter
  primary key (consumer, event_id, subscription)
);

-- The poison copies with derived ids. An index on the outbox's metadata would find them too, but building it would block writers.
create table {{schema}}.outbox_copy (
  id_prefix text collate "C" primary key, -- the first 24 characters of the copy's event_id
  original  text collate "C" not null -- the event that failed first
);
create index outbox_copy_original_idx on {{schema}}.outbox_copy (original);

-- A role that holds the right on the left gets the one on the right. PUBLIC gets nothing, and nobody may pass a right on.
-- +goose StatementBegin
do $$
declare
  statement text;
begin
  for statement in
    select distinct pg_catalog.concat('grant ', n.gets, ' on {{schema}}.', n.object, ' to ', g.grantee::regrole)
      from (values
        ('INSERT', 'outbox', 'payload', 'insert', 'outbox_copy'),
        ('DELETE', 'outbox', 'payload', 'select, delete', 'outbox_copy'), -- retention
        ('UPDATE', 'inbox', 'owner', 'select', 'outbox_copy'), -- an operator
        ('UPDATE', 'outbox', 'payload', 'select', 'outbox_copy'), -- erasure
        ('SELECT', 'inbox', 'payload', 'select', 'inbox_stuck'),
        ('UPDATE', 'inbox', 'claim', 'insert, delete, update (state, last_error, lease_until)', 'inbox_stuck'), -- a consumer
        ('UPDATE', 'inbox', 'claim', 'select (shard)', 'outbox_shard'),
        ('UPDATE', 'inbox', 'owner', 'update (set_aside_at)', 'inbox_stuck'), -- an operator
        ('UPDATE', 'inbox', 'last_error', 'update (last_error)', 'inbox_stuck') -- erasure
      ) n (privilege, neighbour, part, gets, object)
      join pg_catalog.pg_class c on c.relnamespace = '{{schema}}'::regnamespace and c.relname = n.neighbour
      join pg_catalog.pg_attribute a on a.attrelid = c.oid and a.attname = n.part,
           lateral (values (c.relacl), (a.attacl)) acls (acl), pg_catalog.aclexplode(acl) g
     where g.privilege_type = n.privilege and g.grantee not in (0, c.relowner)
  loop
    execute statement;
  end loop;
end
$$;
-- +goose StatementEnd

-- +goose Down
drop table {{schema}}.inbox_stuck, {{schema}}.outbox_copy;

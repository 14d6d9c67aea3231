-- Makes an INSERT into outbox cheaper, and keeps every rule. PostgreSQL parses and plans a CHECK and a generated column again for
-- each statement, but a session keeps the plans of a trigger and of a default. This migration locks outbox briefly, and reads no row.

-- +goose Up

-- Refuses an invalid event with the error of a CHECK named outbox_valid, and makes the commit wait for the disk.
-- With several shards, the column shard is generated, and still null here.
-- +goose StatementBegin
create function {{schema}}.check_event() returns trigger language plpgsql as $$
begin
  if new.event_id = '' or octet_length(new.event_id) > 255
     or new.topic in ('', '.', '..') or octet_length(new.topic) > 249 or new.topic ~ '[^a-zA-Z0-9._-]'
     or new.kind not in ('fact', 'command') or new.event_version < 1 or new.aggregate_version < 1
     or pg_catalog.num_nulls(new.aggregate_type, new.aggregate_id, new.aggregate_version) in (1, 2) or new.shard <> 0 then
    if new.shard <> 0 then -- no relay would look there
      raise generated_always using message = 'column "shard" can only be set to DEFAULT';
    end if;
    raise check_violation using message = 'new row for relation "outbox" violates check constraint "outbox_valid"',
      detail = pg_catalog.format('Failing row has event_id %L and topic %L.', left(new.event_id, 300), left(new.topic, 300)),
      schema = tg_table_schema, table = 'outbox', constraint = 'outbox_valid';
  end if;
  if pg_catalog.current_setting('synchronous_commit') = 'off' then
    if pg_catalog.current_setting('session_replication_role') <> 'replica' then -- a subscription need not wait for each commit
      perform pg_catalog.set_config('synchronous_commit', 'on', true);
    end if;
  end if;
  return new;
end
$$;
-- +goose StatementEnd
revoke execute on function {{schema}}.check_event() from public;

alter table {{schema}}.outbox drop constraint outbox_valid, drop constraint if exists outbox_one_shard;
create trigger check_event
  before insert or update of event_id, topic, kind, event_version, aggregate_type, aggregate_id, aggregate_version, shard
  on {{schema}}.outbox for each row execute function {{schema}}.check_event();
-- Like a constraint, it also applies under session_replication_role = replica.
alter table {{schema}}.outbox enable always trigger check_event;
create or replace trigger durable before delete on {{schema}}.outbox for each statement execute function {{schema}}.durable();

-- One shard needs no hash. The default ends like the generated expression, because doctor reads the number of shards there.
-- +goose StatementBegin
do $$
begin
  if exists (select from pg_catalog.pg_attrdef d join pg_catalog.pg_attribute a on a.attrelid = d.adrelid and a.attnum = d.adnum
              where d.adrelid = '{{schema}}.outbox'::regclass and a.attname = 'shard' and a.attgenerated = 's'
                and pg_catalog.pg_get_expr(d.adbin, d.adrelid) like '%, (1)::bigint))::smallint') then
    alter table {{schema}}.outbox alter shard drop expression;
    alter table {{schema}}.outbox alter shard set default (0 * 1::bigint)::smallint;
  end if;
end
$$;
-- +goose StatementEnd

-- +goose Down
alter table {{schema}}.outbox add constraint outbox_valid check (
  {{schema}}.outbox_valid(event_id, topic, kind, event_version, aggregate_type, aggregate_id, aggregate_version)) not valid;
create or replace trigger durable before insert or delete on {{schema}}.outbox for each statement execute function {{schema}}.durable();
drop trigger check_event on {{schema}}.outbox;
drop function {{schema}}.check_event();

-- Only a rewrite could make the column generated again, so a constraint guards it.
-- +goose StatementBegin
do $$
begin
  if exists (select from pg_catalog.pg_attribute where attrelid = '{{schema}}.outbox'::regclass and attname = 'shard' and attgenerated = '') then
    alter table {{schema}}.outbox add constraint outbox_one_shard check (shard = 0) not valid;
  end if;
end
$$;
-- +goose StatementEnd

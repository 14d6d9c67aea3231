-- PostgreSQL as the broker: the log of sent events, the consumers' cursors, and the stored choice of broker.

-- +goose Up

alter table {{schema}}.outbox_carrier
  add column broker        text collate "C" not null default 'outside' check (broker in ('outside', 'postgres')),
  add column broker_chosen boolean not null default false, -- by the first program that has named its broker
  add column log_closed_at timestamptz,                    -- the switch from PostgreSQL to Kafka
  add constraint outbox_carrier_log_check check (broker = 'outside' or carrier = 'relay');
alter table {{schema}}.outbox_relay add column broker text collate "C" not null default 'outside';

-- The events of each topic in the order of their sending. They are numbered from 0, and only retention changes a row.
create table {{schema}}.outbox_log (
  topic         text collate "C" not null,
  first         bigint not null,                                 -- the number of its first event
  events        integer not null check (events > 0),
  bytes         bigint not null,
  event_ids     text[] collate "C" not null,
  at            timestamptz not null default {{schema}}.clock(),
  written_until timestamptz not null default {{schema}}.clock(), -- a younger event has only reused the id of a deleted one
  edited        boolean not null default false,                  -- an operator has changed the metadata of one of the events
  primary key (topic, first)
);
alter table {{schema}}.outbox_log alter column event_ids set storage external; -- ids hardly compress

-- How far each consumer has read each topic. A row is never deleted, because its consumer would then start again.
create table {{schema}}.inbox_cursor (
  consumer    text collate "C" not null,
  topic       text collate "C" not null,
  next        bigint not null default 0, -- the number of its first unfinished event
  owner       uuid,
  owner_name  text,
  lease_until timestamptz,
  primary key (consumer, topic)
) with (fillfactor = 50);

-- Every role may ask for the broker.
-- +goose StatementBegin
create function {{schema}}.broker() returns text language plpgsql stable
security definer set search_path = pg_catalog, pg_temp as $$
begin
  return coalesce((select c.broker from {{schema}}.outbox_carrier c), 'outside');
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.broker() to public;

-- Says whether the broker can still be chosen.
-- +goose StatementBegin
create function {{schema}}.broker_is_open() returns boolean language plpgsql stable
security definer set search_path = pg_catalog, pg_temp as $$
begin
  return not exists (select from {{schema}}.outbox_carrier c where c.broker_chosen or c.broker <> 'outside' or c.carrier <> 'relay')
     and not exists (select from {{schema}}.outbox_relay) and not exists (select from {{schema}}.outbox_shard where claim_version > 0)
     and not exists (select from {{schema}}.inbox_offset);
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.broker_is_open() to public;

-- Fails unless wanted is the broker. The first caller chooses. It writes the row, so two first callers conflict at any isolation level.
-- +goose StatementBegin
create function {{schema}}.require_broker(wanted text) returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  if wanted = 'postgres' and not exists (select from {{schema}}.outbox_carrier) then
    insert into {{schema}}.outbox_carrier default values on conflict do nothing;
  end if;
  update {{schema}}.outbox_carrier c set broker = wanted, broker_chosen = true
   where {{schema}}.broker_is_open() and not c.broker_chosen and c.carrier = 'relay'; -- after a wait, only the row is read again
  if {{schema}}.broker() <> wanted then
    raise exception using errcode = 'MR002', message = case
      when wanted <> 'postgres' then
        'PostgreSQL is the broker of this outbox: set the broker to postgres, which needs Millrace 0.5.0, or run "millrace broker switch kafka"'
      when exists (select from {{schema}}.outbox_carrier where log_closed_at is not null) then
        'this outbox was switched to Kafka: remove the broker setting postgres, and give the addresses of Kafka'
      else 'relays or consumers of another broker have used this database, so PostgreSQL cannot become its broker: keep that broker, or use a fresh database or schema' end;
  end if;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.require_broker(text) from public;

-- A trigger also binds older programs. The first check may write the row, and two holders of the share lock would deadlock there.
-- The second sees the result of a switch that the lock has waited for.
-- +goose StatementBegin
create function {{schema}}.obey_broker() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  perform {{schema}}.require_broker(new.broker);
  perform from {{schema}}.outbox_carrier for share;
  perform {{schema}}.require_broker(new.broker);
  return new;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.obey_broker() from public;
create trigger obey_broker before insert on {{schema}}.outbox_relay for each row execute function {{schema}}.obey_broker();

-- The number of a topic's next event. If somebody has emptied the log, the numbers continue after the cursors.
-- +goose StatementBegin
create function {{schema}}.log_end(of_topic text) returns bigint language plpgsql stable
security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_sort = off set jit = off as $$
begin
  return coalesce((select l.first + l.events from {{schema}}.outbox_log l where l.topic = of_topic order by l.first desc limit 1),
                  (select max(c.next) from {{schema}}.inbox_cursor c where c.topic = of_topic), 0);
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.log_end(text) to public;

-- A failover can lose appends, and their numbers are then used again. So a number means something only under one anchor.
-- +goose StatementBegin
create function {{schema}}.require_anchor(wanted text) returns void language plpgsql as $$
begin
  if {{schema}}.anchor() is distinct from wanted then
    raise exception using errcode = 'MR003', message = 'the database was restarted or replaced';
  end if;
end
$$;
-- +goose StatementEnd

-- Appends a row and returns the topic's end. A number follows only a committed row, so no row appears behind a reader. Of two
-- appends that collide, the loser tries again.
--
-- The commit does not wait for the disk. A receipt or cursor that relies on the row comes later in the WAL, and is lost with it.
-- +goose StatementBegin
create function {{schema}}.append_log(of_topic text, ids text[], size bigint, youngest timestamptz, has_edits boolean, under_anchor text)
returns bigint language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  reached bigint;
begin
  perform {{schema}}.require_anchor(under_anchor), set_config('synchronous_commit', 'off', true);
  if {{schema}}.broker() <> 'postgres' then
    perform {{schema}}.require_broker('postgres');
  end if;
  while reached is null loop
    insert into {{schema}}.outbox_log (topic, first, events, bytes, event_ids, written_until, edited)
    values (of_topic, {{schema}}.log_end(of_topic), cardinality(ids), size, ids, youngest, has_edits)
        on conflict do nothing
    returning first + events into reached;
  end loop;
  return reached;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.append_log(text, text[], bigint, timestamptz, boolean, text) from public;

-- Returns a topic's events from a number on, until a row of the log has reached one of the limits. A deleted event is null.
-- Consumers read through this function, so they see no event that was not sent.
-- +goose StatementBegin
create function {{schema}}.read_log(of_topic text, start bigint, max_events integer, max_bytes bigint, under_anchor text)
returns table (number bigint, sent_at timestamptz, edits jsonb, event {{schema}}.outbox) language plpgsql
security definer set search_path = pg_catalog, pg_temp
set enable_seqscan = off set enable_bitmapscan = off set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  r {{schema}}.outbox_log;
begin
  perform {{schema}}.require_anchor(under_anchor);
  for r in select * from {{schema}}.outbox_log l
            where l.topic = of_topic and l.first + l.events > start
              and l.first >= coalesce((select b.first from {{schema}}.outbox_log b
                                        where b.topic = of_topic and b.first <= start order by b.first desc limit 1), 0)
            order by l.first loop
    return query
    select r.first + u.n - 1, r.at, case when r.edited then {{schema}}.edits_of(u.id) end,
           (select o from {{schema}}.outbox o where o.event_id = u.id and (o.created_at <= r.written_until) is true)
      from unnest(r.event_ids) with ordinality u(id, n)
     where r.first + u.n > start
     order by u.n;
    max_events := max_events - r.events;
    max_bytes := max_bytes - r.bytes;
    exit when max_events <= 0 or max_bytes <= 0;
  end loop;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.read_log(text, bigint, integer, bigint, text) from public;

-- What operators have changed in an event's metadata. The last value of each key wins.
create function {{schema}}.edits_of(event_id text) returns jsonb language sql stable as $$
  select jsonb_object_agg(substr(d ->> 'field', length('metadata.') + 1), d -> 'after' order by a.id)
    from {{schema}}.audit a cross join lateral jsonb_array_elements(a.detail -> 'differences') d
   where a.detail ->> 'event_id' = $1 collate "C" and a.action = 'outbox.edit' and d ->> 'field' like 'metadata.%'
$$;

-- A cursor starts at the oldest event. So its consumer has no start, and retention waits for it with every event.
-- +goose StatementBegin
create function {{schema}}.note_cursor() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into {{schema}}.inbox_subscription (consumer, topic) values (new.consumer, new.topic)
      on conflict (consumer, topic) do update set new_at = null;
  insert into {{schema}}.retention_consumer (consumer, topic) values (new.consumer, new.topic) on conflict do nothing;
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.note_cursor() from public;
create trigger note_cursor after insert on {{schema}}.inbox_cursor for each row execute function {{schema}}.note_cursor();

-- What waits for each cursor.
create view {{schema}}.inbox_lag as
select c.consumer, c.topic, c.next, e.log_end,
       case when u.first is null then 0 else e.log_end - greatest(c.next, u.first) end as lag,
       u.at as unread_since,                                                    -- null = nothing waits
       case when c.lease_until > {{schema}}.clock() then c.owner_name end as reader -- null = no process reads
  from {{schema}}.inbox_cursor c
 cross join lateral {{schema}}.log_end(c.topic) e(log_end)
  left join lateral (
       select l.first, l.at from {{schema}}.outbox_log l
        where l.topic = c.topic and l.first + l.events > c.next
          and l.first >= coalesce((select max(b.first) from {{schema}}.outbox_log b where b.topic = c.topic and b.first <= c.next), 0)
        order by l.first limit 1) u on true;

-- +goose Down
-- +goose StatementBegin
do $$ begin
  if exists (select from {{schema}}.outbox_carrier where broker = 'postgres') and exists (select from {{schema}}.outbox_log) then
    raise exception 'PostgreSQL is the broker of this outbox, and its log would be lost: run "millrace broker switch kafka" first, or drop the schema';
  end if;
end $$;
-- +goose StatementEnd
drop view {{schema}}.inbox_lag;
drop function {{schema}}.note_cursor, {{schema}}.edits_of, {{schema}}.read_log, {{schema}}.append_log, {{schema}}.require_anchor,
              {{schema}}.log_end, {{schema}}.obey_broker, {{schema}}.require_broker, {{schema}}.broker_is_open, {{schema}}.broker cascade;
drop table {{schema}}.inbox_cursor, {{schema}}.outbox_log;
alter table {{schema}}.outbox_carrier drop column broker, drop column broker_chosen, drop column log_closed_at;
alter table {{schema}}.outbox_relay drop column broker;

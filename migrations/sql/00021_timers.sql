-- Timers: events that enter the outbox when they are due. Until then, their writer can move or cancel them by key.

-- +goose Up

create table {{schema}}.outbox_timer (
  -- Each schedule and each move takes a new id. So the sequence tells relays that there is something to look at.
  id             bigint generated always as identity unique,
  topic          text collate "C" not null,
  event_type     text collate "C" not null,
  key            text collate "C" not null check (octet_length(key) between 1 and 255),
  due_at         timestamptz not null check (isfinite(due_at)),
  event_id       text collate "C" not null,
  kind           text collate "C" not null default 'fact',
  aggregate_type text collate "C",
  aggregate_id   text collate "C",
  event_version  integer not null default 1,
  tenant         text collate "C",
  partition_key  text collate "C",
  payload        bytea,
  metadata       jsonb not null default '{}',
  failures       integer not null default 0,  -- how often the outbox has refused the event
  retry_at       timestamptz,                 -- null until then
  last_error     text,
  created_at     timestamptz not null default {{schema}}.clock(),
  primary key (topic, event_type, key)
) with (autovacuum_vacuum_scale_factor = 0.02);  -- every row is deleted, most of them near the start of the next index
create index outbox_timer_next_idx on {{schema}}.outbox_timer ((coalesce(retry_at, due_at)), id);
create index outbox_timer_aggregate_idx on {{schema}}.outbox_timer (aggregate_type, aggregate_id, due_at) where aggregate_type is not null;

create trigger outbox_wake_up after insert or update of due_at on {{schema}}.outbox_timer
  for each statement execute function {{schema}}.outbox_wake_up();

-- Fires the timers with these ids, in this order, and returns those that remain: with an error, or with null if a timer is busy.
-- Call it at read committed, with fewer than 64 ids, because each is a subtransaction. It runs with its owner's rights, so a relay
-- can fire timers and still cannot write events of its own.
--
-- A business transaction locks a timer and its aggregate in either order. So this function waits for no row while it holds
-- another, and is never part of a deadlock. It does not change a busy timer either, which would fail a transaction at repeatable read.
-- An aggregate that is never free would starve its timers. So the function first waits for the aggregate of the timer wait_for, if any.
-- A session keeps its plans, so without enable_seqscan = off it would scan a table that was once small for each timer of a backlog.
-- +goose StatementBegin
create function {{schema}}.fire_timers(ids bigint[], wait_for bigint) returns table (timer_id bigint, error text) language plpgsql
security definer set search_path = pg_catalog, pg_temp set lock_timeout = '500ms' set enable_seqscan = off as $$
declare
  t {{schema}}.outbox_timer;
  next_version bigint;
begin
  begin
    perform from {{schema}}.aggregate_version v
      where (v.aggregate_type, v.aggregate_id) = (select w.aggregate_type, w.aggregate_id from {{schema}}.outbox_timer w where w.id = wait_for)
        for no key update;
  exception when lock_not_available then
    null;  -- the loop reports it as busy
  end;
  -- NOWAIT cannot see a row that is still being inserted, such as an aggregate's first version.
  perform set_config('lock_timeout', '5ms', true);

  foreach timer_id in array ids loop
    error := null;
    begin
      select * into t from {{schema}}.outbox_timer where id = timer_id and due_at <= {{schema}}.clock() for update nowait;
      continue when not found;
      next_version := null;
      if t.aggregate_type is not null then
        if exists (select from {{schema}}.outbox_timer e
                    where e.aggregate_type = t.aggregate_type and e.aggregate_id = t.aggregate_id and e.due_at < t.due_at and e.failures = 0) then
          raise lock_not_available;  -- the timers of an aggregate fire in the order of their times
        end if;
        perform from {{schema}}.aggregate_version v
          where v.aggregate_type = t.aggregate_type and v.aggregate_id = t.aggregate_id for no key update nowait;
        insert into {{schema}}.aggregate_version as v (aggregate_type, aggregate_id, version)
        values (t.aggregate_type, t.aggregate_id,
                1 + coalesce((select o.aggregate_version from {{schema}}.outbox o
                               where o.aggregate_type = t.aggregate_type and o.aggregate_id = t.aggregate_id
                               order by o.aggregate_version desc limit 1), 0))
            on conflict (aggregate_type, aggregate_id) do update set version = greatest(v.version + 1, excluded.version)
        returning v.version into next_version;
      end if;
      t.metadata := jsonb_set(t.metadata, '{event_time}', create_if_missing => false,
        replacement => to_jsonb(to_char({{schema}}.clock() at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')));
      insert into {{schema}}.outbox (event_id, topic, kind, aggregate_type, aggregate_id, aggregate_version, event_type, event_version,
                                     tenant, partition_key, payload, metadata)
      values (t.event_id, t.topic, t.kind, t.aggregate_type, t.aggregate_id, next_version, t.event_type, t.event_version,
              t.tenant, t.partition_key, t.payload, t.metadata);
      delete from {{schema}}.outbox_timer where id = timer_id;
    exception
      when lock_not_available or deadlock_detected then
        return next;
      when others then
        error := concat(left(sqlerrm, 500), ' (SQLSTATE ', sqlstate, ')');
        update {{schema}}.outbox_timer
           set failures = failures + 1, last_error = error,
               retry_at = {{schema}}.clock() + interval '1 second' * 2 ^ least(failures, 8)
         where id = (select id from {{schema}}.outbox_timer where id = timer_id for update skip locked);
        return next;
    end;
  end loop;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.fire_timers(bigint[], bigint) from public;

-- +goose Down
drop function {{schema}}.fire_timers(bigint[], bigint);
drop table {{schema}}.outbox_timer;

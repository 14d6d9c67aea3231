-- Reconciliation, retention and erasure while PostgreSQL is the broker, and after the switch to Kafka.

-- +goose Up

-- When the switch closed the log, or null. Every role may call this function and the next, so that upkeep on other brokers needs
-- no further right.
create function {{schema}}.log_closed_at() returns timestamptz language sql stable
security definer set search_path = pg_catalog, pg_temp as $$
  select log_closed_at from {{schema}}.outbox_carrier
$$;
grant execute on function {{schema}}.log_closed_at() to public;

-- The time up to which the log has nothing more for a consumer: infinity if it has read everything, and null if it has no cursor.
-- A receipt is younger than its log row, so an event with an older receipt lies behind the cursor.
create function {{schema}}.read_until(of_consumer text, of_topic text) returns timestamptz language sql stable
security definer set search_path = pg_catalog, pg_temp as $$
  select coalesce({{schema}}.log_closed_at(), (select unread_since from {{schema}}.inbox_lag where consumer = of_consumer and topic = of_topic), 'infinity')
    from {{schema}}.inbox_cursor where consumer = of_consumer and topic = of_topic
$$;
grant execute on function {{schema}}.read_until(text, text) to public;

-- The events of a closed log wait only for the consumers that have a cursor, because no other consumer can get them.
create or replace view {{schema}}.inbox_consumer as
select consumer, topic,
       f.witness,                                             -- null, unless it is an outside reader
       k.has_rows,                                            -- in the inbox
       g.gone,                                                -- an operator has forgotten it, and it has not returned
       k.certain and not g.gone as awaited,                   -- events wait for it, except as the columns below say
       greatest(f.forgotten_at, t.retired_at, case when c.consumer is null then (select log_closed_at from {{schema}}.outbox_carrier) end)
         as waived_until,                                     -- events that were sent until then do not wait
       s.new_at, s.starts                                     -- for before_start
  from (select consumer, topic, bool_or(certain) as certain, bool_or(has_rows) as has_rows
          from (select consumer, topic, true as certain, true as has_rows from {{schema}}.inbox_topic
                union all select consumer, topic, true, false from {{schema}}.retention_consumer
                union all select consumer, topic, true, false from {{schema}}.inbox_subscription
                -- Offsets bear a group's name, under which a hand-built chain may never write an inbox row. A pause names a consumer.
                union all select consumer, topic, consumer in (select consumer from {{schema}}.inbox_pause), false from {{schema}}.inbox_offset) traces
         group by consumer, topic) k
  left join {{schema}}.retention_consumer f using (consumer, topic)
  left join {{schema}}.inbox_subscription s using (consumer, topic)
  left join {{schema}}.inbox_cursor c using (consumer, topic)
  left join {{schema}}.retention_topic t using (topic)
 cross join lateral (
       -- A consumer has returned once it handles or receives an event. An operator's changes to its old rows do not count.
       select f.forgotten_at is not null and not f.returned and not exists (
                select from {{schema}}.inbox i
                 where i.consumer = f.consumer and i.topic = f.topic and i.updated_at > f.forgotten_at
                   and (i.state = 'done' or i.created_at > f.forgotten_at)
                   and date_trunc('second', i.updated_at at time zone 'UTC') >= date_trunc('second', f.forgotten_at at time zone 'UTC')
                offset 0) as gone offset 0) g;

-- The subscriber leaves erased events out, so their consumer needs a row for each. An erasure writes none for a consumer that is
-- unknown or forgotten at that time.
-- +goose StatementBegin
create function {{schema}}.begin_reading() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  absent_since timestamptz := '-infinity';
begin
  if tg_op = 'INSERT' then
    -- A cleaner's running batch has not seen this consumer. It must not delete events from the middle of the first reads.
    perform from {{schema}}.ledger_control for share;
  else
    select forgotten_at into absent_since from {{schema}}.retention_consumer where consumer = new.consumer and topic = new.topic;
  end if;
  if absent_since is null then
    return null;
  end if;
  perform from {{schema}}.erased('{}'); -- waits for an erasure that has not seen this consumer
  insert into {{schema}}.inbox (consumer, event_id, state, topic, payload_hash, attempts, headers)
  select new.consumer, e.event_id, 'discarded', e.topic, e.payload_hash, 0, '{"millrace_erased": "true"}'
    from {{schema}}.erased_event e
   where e.topic = new.topic and e.erased_at >= absent_since and exists (select from {{schema}}.outbox o where o.event_id = e.event_id offset 0)
   order by e.event_id
      on conflict do nothing;
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.begin_reading() from public;
create trigger begin_reading after insert on {{schema}}.inbox_cursor for each row execute function {{schema}}.begin_reading();
create trigger resume_reading after update of owner on {{schema}}.inbox_cursor
  for each row when (new.owner is not null and new.owner is distinct from old.owner) execute function {{schema}}.begin_reading();

-- Older programs name no broker in their plan. They would report each event of the log as missing.
-- +goose StatementBegin
create function {{schema}}.refuse_older_run() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  if {{schema}}.broker() = 'postgres' or exists (select from {{schema}}.outbox_log) then
    raise exception 'this program cannot reconcile events whose broker is PostgreSQL: use Millrace 0.5.0 or later' using errcode = 'MR002';
  end if;
  return new;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.refuse_older_run() from public;
create trigger refuse_older_run before insert on {{schema}}.ledger_run
  for each row when (new.plan -> 'broker' is null) execute function {{schema}}.refuse_older_run();

-- Older cleaners would delete the inbox rows of events that a cursor has yet to pass. Each batch renews the lease, so the trigger
-- also stops a running pass.
alter table {{schema}}.retention_control add column log_cleaner_id uuid; -- the last cleaner that knew the log
-- +goose StatementBegin
create function {{schema}}.refuse_older_cleaner() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  if {{schema}}.broker() = 'postgres' then
    raise exception 'this program cannot delete rows safely while PostgreSQL is the broker: use Millrace 0.5.0 or later' using errcode = 'MR002';
  end if;
  return new;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.refuse_older_cleaner() from public;
create trigger refuse_older_cleaner before update of lease_until on {{schema}}.retention_control
  for each row when (new.cleaner_id is not null and new.cleaner_id is distinct from new.log_cleaner_id)
  execute function {{schema}}.refuse_older_cleaner();

-- +goose Down
drop function {{schema}}.refuse_older_cleaner(), {{schema}}.refuse_older_run(), {{schema}}.begin_reading() cascade;
alter table {{schema}}.retention_control drop column log_cleaner_id;
create or replace view {{schema}}.inbox_consumer as
select consumer, topic,
       f.witness,
       k.has_rows,
       g.gone,
       k.certain and not g.gone as awaited,
       greatest(f.forgotten_at, t.retired_at) as waived_until,
       s.new_at, s.starts
  from (select consumer, topic, bool_or(certain) as certain, bool_or(has_rows) as has_rows
          from (select consumer, topic, true as certain, true as has_rows from {{schema}}.inbox_topic
                union all select consumer, topic, true, false from {{schema}}.retention_consumer
                union all select consumer, topic, true, false from {{schema}}.inbox_subscription
                union all select consumer, topic, consumer in (select consumer from {{schema}}.inbox_pause), false from {{schema}}.inbox_offset) traces
         group by consumer, topic) k
  left join {{schema}}.retention_consumer f using (consumer, topic)
  left join {{schema}}.inbox_subscription s using (consumer, topic)
  left join {{schema}}.retention_topic t using (topic)
 cross join lateral (
       select f.forgotten_at is not null and not f.returned and not exists (
                select from {{schema}}.inbox i
                 where i.consumer = f.consumer and i.topic = f.topic and i.updated_at > f.forgotten_at
                   and (i.state = 'done' or i.created_at > f.forgotten_at)
                   and date_trunc('second', i.updated_at at time zone 'UTC') >= date_trunc('second', f.forgotten_at at time zone 'UTC')
                offset 0) as gone offset 0) g;
drop function {{schema}}.read_until(text, text), {{schema}}.log_closed_at();

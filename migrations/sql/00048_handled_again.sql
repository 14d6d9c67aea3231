-- A refill can give a consumer events that it has handled.

-- +goose Up
alter table {{schema}}.inbox
  add column handled_before timestamptz; -- when the event last took effect, if a refill has given it to the consumer again since then
alter table {{schema}}.inbox_process
  add column repeats boolean not null default false; -- its program can handle an event again

-- Older programs omit formats, stopped or repeats.
-- +goose StatementBegin
create or replace function {{schema}}.declare_consumers(process_id uuid, process_name text, subscriptions jsonb) returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  d record;
  gaps_now interval;
begin
  for d in select * from jsonb_to_recordset(subscriptions)
                         s(consumer text, topic text, types text[], others boolean, formats jsonb, starting boolean, stopped boolean, repeats boolean)
            order by s.consumer collate "C", s.topic collate "C" loop
    if not exists (select from {{schema}}.inbox_subscription s where s.consumer = d.consumer and s.topic = d.topic) then
      insert into {{schema}}.inbox_subscription (consumer, topic, new_at)
      select d.consumer, d.topic, case when d.starting
             and not exists (select from {{schema}}.inbox_consumer c where c.consumer = d.consumer and c.topic = d.topic)
             and not exists (select from {{schema}}.inbox_purged p where p.consumer = d.consumer and p.topic = d.topic) then {{schema}}.clock() end
          on conflict do nothing;
      insert into {{schema}}.retention_consumer (consumer, topic) values (d.consumer, d.topic) on conflict do nothing;
    end if;
    gaps_now := coalesce((select c.gaps from {{schema}}.inbox_gaps c where c.consumer = d.consumer), interval '0');
    if d.starting then
      update {{schema}}.retention_consumer f set returned = true, witness = null
       where f.consumer = d.consumer and f.topic = d.topic and f.forgotten_at is not null and not f.returned;
      delete from {{schema}}.inbox_process where ctid = any(array(
        select p.ctid from {{schema}}.inbox_process p
         where p.consumer = d.consumer and p.process not in (select process from {{schema}}.inbox_route) for update skip locked));
    end if;
    insert into {{schema}}.inbox_process (consumer, topic, process, name, types, others, formats, gaps, stopped, repeats)
    values (d.consumer, d.topic, process_id, process_name, d.types, d.others, coalesce(d.formats, '{}'), gaps_now, d.stopped is true, d.repeats is true)
        on conflict (consumer, topic, process) do update
       set seen_at = excluded.seen_at, formats = excluded.formats, gaps = excluded.gaps, stopped = excluded.stopped;
  end loop;
end
$$;
-- +goose StatementEnd

-- Deletes the rows of the given events that took effect in a past period, so that a refill can store these events as parked. It returns
-- the events with the times of their effects. Handling writes a time after the period, so a second call for that period deletes nothing.
-- A row without an attempt is a mark of adopt, and has the time of its import.
-- +goose StatementBegin
create function {{schema}}.reopen_handled(of_consumer text, of_topic text, event_ids text[], since timestamptz, until timestamptz)
returns table (id text, handled_at timestamptz)
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
begin
  if (until <= {{schema}}.clock()) is not true then
    raise exception 'the period must end in the past' using errcode = 'invalid_parameter_value';
  end if;
  return query
  with gone as (
    delete from {{schema}}.inbox i
     where i.ctid = any(array(
             select found.ctid
               from (select unnest(event_ids) except select {{schema}}.erased(event_ids)) e (event_id)
              cross join lateral (select r.ctid from {{schema}}.inbox r where r.consumer = (select of_consumer) and r.event_id = e.event_id offset 0) found))
       and (i.topic = of_topic and i.state = 'done' and i.skip is null and i.attempts > 0 and i.updated_at >= since and i.updated_at < until) is true
    returning i.event_id, i.updated_at
  ), tried as ( -- the time that a failing event is given begins anew
    delete from {{schema}}.inbox_call c where c.consumer = of_consumer and c.event_id = any(array(select event_id from gone))
  )
  select event_id::text, updated_at from gone;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.reopen_handled from public;

-- Returns those of some events that the outbox has, or that were erased, and whether the outbox has another payload than the one with
-- the given SHA-256, in hexadecimal. A writer cannot compare that itself, because it reads no payload.
-- +goose StatementBegin
create function {{schema}}.written_before(event_ids text[], hashes text[]) returns table (id text, differs boolean)
language plpgsql security definer set search_path = pg_catalog, pg_temp set enable_seqscan = off set jit = off as $$
begin
  return query
  select e.event_id, x.erased is null and o.hash <> e.hash
    from unnest(event_ids, hashes) e (event_id, hash)
    left join lateral (select encode(sha256(coalesce(w.payload, '')), 'hex') as hash from {{schema}}.outbox w where w.event_id = e.event_id offset 0) o on true
    left join lateral (select true as erased from {{schema}}.erased_event r where r.event_id = e.event_id offset 0) x on true
   where o.hash is not null or x.erased;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.written_before from public;

-- A role that holds the right on the left gets the one on the right, as in migration 46. A right on a whole table covers the added column.
-- +goose StatementBegin
do $$
declare
  statement text;
begin
  for statement in
    with held (object, part, owner, acl) as (
      select c.relname::text, part, c.relowner, acl
        from pg_catalog.pg_class c join pg_catalog.pg_attribute a on a.attrelid = c.oid,
             lateral (values ('', c.relacl), (a.attname::text, a.attacl)) acls (part, acl)
       where c.relnamespace = '{{schema}}'::regnamespace
      union all
      select proname::text, '', proowner, proacl from pg_catalog.pg_proc where pronamespace = '{{schema}}'::regnamespace
    )
    select distinct pg_catalog.concat('grant ', n.gets, ' to ', g.grantee::regrole)
      from (values
        ('EXECUTE', 'unskip', '', 'execute on function {{schema}}.reopen_handled'), -- an operator
        ('EXECUTE', 'unskip', '', 'insert (handled_before) on {{schema}}.inbox'),
        ('SELECT', 'inbox', 'corrected_by', 'select (handled_before) on {{schema}}.inbox'), -- a peer
        ('INSERT', 'outbox', 'event_id', 'execute on function {{schema}}.written_before'), -- a writer
        ('INSERT', 'outbox', '', 'execute on function {{schema}}.written_before')
      ) n (privilege, object, part, gets)
      join held h using (object, part), pg_catalog.aclexplode(h.acl) g
     where g.privilege_type = n.privilege and g.grantee not in (0, h.owner)
  loop
    execute statement;
  end loop;
end
$$;
-- +goose StatementEnd

-- +goose Down
drop function {{schema}}.written_before, {{schema}}.reopen_handled;
-- +goose StatementBegin
create or replace function {{schema}}.declare_consumers(process_id uuid, process_name text, subscriptions jsonb) returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  d record;
  gaps_now interval;
begin
  for d in select * from jsonb_to_recordset(subscriptions)
                         s(consumer text, topic text, types text[], others boolean, formats jsonb, starting boolean, stopped boolean)
            order by s.consumer collate "C", s.topic collate "C" loop
    if not exists (select from {{schema}}.inbox_subscription s where s.consumer = d.consumer and s.topic = d.topic) then
      insert into {{schema}}.inbox_subscription (consumer, topic, new_at)
      select d.consumer, d.topic, case when d.starting
             and not exists (select from {{schema}}.inbox_consumer c where c.consumer = d.consumer and c.topic = d.topic)
             and not exists (select from {{schema}}.inbox_purged p where p.consumer = d.consumer and p.topic = d.topic) then {{schema}}.clock() end
          on conflict do nothing;
      insert into {{schema}}.retention_consumer (consumer, topic) values (d.consumer, d.topic) on conflict do nothing;
    end if;
    gaps_now := coalesce((select c.gaps from {{schema}}.inbox_gaps c where c.consumer = d.consumer), interval '0');
    if d.starting then
      update {{schema}}.retention_consumer f set returned = true, witness = null
       where f.consumer = d.consumer and f.topic = d.topic and f.forgotten_at is not null and not f.returned;
      delete from {{schema}}.inbox_process where ctid = any(array(
        select p.ctid from {{schema}}.inbox_process p
         where p.consumer = d.consumer and p.process not in (select process from {{schema}}.inbox_route) for update skip locked));
    end if;
    insert into {{schema}}.inbox_process (consumer, topic, process, name, types, others, formats, gaps, stopped)
    values (d.consumer, d.topic, process_id, process_name, d.types, d.others, coalesce(d.formats, '{}'), gaps_now, d.stopped is true)
        on conflict (consumer, topic, process) do update
       set seen_at = excluded.seen_at, formats = excluded.formats, gaps = excluded.gaps, stopped = excluded.stopped;
  end loop;
end
$$;
-- +goose StatementEnd
alter table {{schema}}.inbox drop column handled_before;
alter table {{schema}}.inbox_process drop column repeats;

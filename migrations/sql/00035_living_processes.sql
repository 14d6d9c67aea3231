-- An outage of the database makes no process look dead, and a process declares which formats it knows.

-- +goose Up

-- This locks the view before its table, as its readers do.
lock table {{schema}}.inbox_route;
alter table {{schema}}.inbox_process
  add column formats jsonb not null default '{}',    -- the newest format that it knows of each type; it may know any of the other types
  add column gaps    interval not null default '0',  -- its consumer's inbox_gaps at seen_at
  add column stopped boolean not null default false; -- its last sign said that it was stopping

-- For how long, in all, a consumer may have been unable to reach the database. A sign of life vouches for the next 15 seconds, and
-- any other time is a gap. Each sign carries the sum forward, so no process writes the row of another.
create view {{schema}}.inbox_gaps as
select consumer, min(gaps + greatest({{schema}}.clock() - seen_at - interval '15 seconds', interval '0')) as gaps
  from {{schema}}.inbox_process
 group by consumer;

-- A process outlives its last sign by a minute. Gaps do not count, unless the process has said that it stops.
create or replace view {{schema}}.inbox_route as
select consumer, topic, process, name, types, others
  from {{schema}}.inbox_process p
 where seen_at > {{schema}}.clock() - interval '1 minute'
    or not stopped and {{schema}}.clock() - seen_at < interval '1 minute' + (select c.gaps - p.gaps from {{schema}}.inbox_gaps c where c.consumer = p.consumer);

-- Older programs give neither formats nor stopped.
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

-- +goose Down
-- +goose StatementBegin
create or replace function {{schema}}.declare_consumers(process_id uuid, process_name text, subscriptions jsonb) returns void language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  d record;
begin
  for d in select * from jsonb_to_recordset(subscriptions) s(consumer text, topic text, types text[], others boolean, starting boolean)
            order by s.consumer collate "C", s.topic collate "C" loop
    if not exists (select from {{schema}}.inbox_subscription s where s.consumer = d.consumer and s.topic = d.topic) then
      insert into {{schema}}.inbox_subscription (consumer, topic, new_at)
      select d.consumer, d.topic, case when d.starting
             and not exists (select from {{schema}}.inbox_consumer c where c.consumer = d.consumer and c.topic = d.topic)
             and not exists (select from {{schema}}.inbox_purged p where p.consumer = d.consumer and p.topic = d.topic) then {{schema}}.clock() end
          on conflict do nothing;
      insert into {{schema}}.retention_consumer (consumer, topic) values (d.consumer, d.topic) on conflict do nothing;
    end if;
    if d.starting then
      update {{schema}}.retention_consumer f set returned = true, witness = null
       where f.consumer = d.consumer and f.topic = d.topic and f.forgotten_at is not null and not f.returned;
      delete from {{schema}}.inbox_process where ctid = any(array(
        select p.ctid from {{schema}}.inbox_process p
         where p.consumer = d.consumer and p.process not in (select process from {{schema}}.inbox_route) for update skip locked));
    end if;
    insert into {{schema}}.inbox_process (consumer, topic, process, name, types, others)
    values (d.consumer, d.topic, process_id, process_name, d.types, d.others)
        on conflict (consumer, topic, process) do update set seen_at = excluded.seen_at;
  end loop;
end
$$;
-- +goose StatementEnd
create or replace view {{schema}}.inbox_route as
select consumer, topic, process, name, types, others from {{schema}}.inbox_process where seen_at > {{schema}}.clock() - interval '1 minute';
drop view {{schema}}.inbox_gaps;
alter table {{schema}}.inbox_process drop column formats, drop column gaps, drop column stopped;

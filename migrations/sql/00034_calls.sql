-- Calls that run outside their event's transaction, and rate limits that all processes of a consumer share. No table is locked.

-- +goose Up

-- One row for each event of handlers.Call that is being called, or waits for another round.
create table {{schema}}.inbox_call (
  consumer    text collate "C" not null,
  event_id    text collate "C" not null,
  holder      uuid,                 -- the delivery that has the lease; null = none
  lease_until timestamptz not null default {{schema}}.clock(),
  deaths      integer not null,     -- as in inbox; another number means that the event was replayed
  since       timestamptz not null default {{schema}}.clock(), -- the first try with that number
  primary key (consumer, event_id)
);
create index inbox_call_since_idx on {{schema}}.inbox_call (since);

-- One row for each consumer that has had a rate limit.
create table {{schema}}.inbox_rate (
  consumer text collate "C" primary key,
  last_at  timestamptz not null, -- when the newest token may be used
  last_gap interval not null default '0' -- the time from that token to the next; it tells an operator's views why nothing runs
);

-- A call that holds its lease is running, whatever has become of its event.
create or replace view {{schema}}.external_unknown as
select e.consumer, e.event_id, e.step, e.idempotency_key, e.begun_at, i.state as event_state
  from {{schema}}.external_effect e
  left join lateral (select state from {{schema}}.inbox where consumer = e.consumer and event_id = e.event_id offset 0) i on true
 where e.state = 'begun'
   and coalesce(i.state not in ('parked', 'blocked'), coalesce(e.repeated_at, e.begun_at) < (select {{schema}}.clock()) - interval '1 hour')
   and not exists (select from {{schema}}.inbox_call c
                    where c.consumer = e.consumer and c.event_id = e.event_id and c.lease_until > (select {{schema}}.clock()) offset 0);

-- +goose Down
create or replace view {{schema}}.external_unknown as
select e.consumer, e.event_id, e.step, e.idempotency_key, e.begun_at, i.state as event_state
  from {{schema}}.external_effect e
  left join lateral (select state from {{schema}}.inbox where consumer = e.consumer and event_id = e.event_id offset 0) i on true
 where e.state = 'begun'
   and coalesce(i.state not in ('parked', 'blocked'), coalesce(e.repeated_at, e.begun_at) < (select {{schema}}.clock()) - interval '1 hour');
drop table {{schema}}.inbox_call, {{schema}}.inbox_rate;

-- What Millrace keeps about a call, and functions that take and release its lease in one statement each.

-- +goose Up
-- The waits that refusals have asked for, counted from the column since.
alter table {{schema}}.inbox_call add column waited interval not null default '0';

alter table {{schema}}.external_effect
  add column aggregate_hash bytea,                       -- of the event's aggregate, for an erasure after retention has deleted the event
  add column by_operator boolean not null default false; -- the outcome is an operator's
create index external_effect_aggregate_idx on {{schema}}.external_effect (aggregate_hash) where aggregate_hash is not null;

-- Takes the lease of an event's call, checks the event, and begins its step. Only the answers begun and recorded change anything.
-- Call it at read committed: each statement must see what the previous one has waited for. A discard locks the event's row too, so
-- either this sees the discard, or the discard sees the lease. It can do only what its caller can, so it is everybody's.
--
-- A lease that has run out still belongs to its holder, who may only have lost the database. The caller takes it over by passing its
-- end as abandoned, after it has given the holder time to renew. of_claim is null unless the event is parked.
-- +goose StatementBegin
create function {{schema}}.take_call(
  of_consumer text, of_event text, of_step text, call_key text, of_aggregate bytea, taker uuid, lease interval, abandoned timestamptz,
  of_claim bigint, of_deaths integer, returned boolean, in_topic text, of_key bytea,
  despite_pause boolean, max_unknown interval, admitted boolean, out answer text, out result bytea)
language plpgsql set enable_seqscan = off set enable_sort = off set jit = off set plan_cache_mode = force_generic_plan set lock_timeout = '5s' as $$
declare
  first_try timestamptz;
  is_erased boolean;
  unchanged boolean;
  effect record;
begin
  insert into {{schema}}.inbox_call as c (consumer, event_id, holder, lease_until, deaths)
  values (of_consumer, of_event, taker, {{schema}}.clock() + lease, of_deaths)
      on conflict (consumer, event_id) do update
     set holder = excluded.holder, lease_until = excluded.lease_until, deaths = excluded.deaths,
         since = case when c.deaths = excluded.deaths then c.since else excluded.since end,
         waited = case when c.deaths = excluded.deaths then c.waited else excluded.waited end
   where c.holder is null or c.holder = taker or c.lease_until = abandoned
  returning c.since into first_try;
  if not found then
    answer := 'busy';
    return;
  end if;

  is_erased := exists (select from {{schema}}.erased(array[of_event]));
  -- With a range, ORDER BY leaves the planner only inbox_pkey.
  select (i.state = 'parked' and i.claim = of_claim or i.state = 'dead' and returned) is true into unchanged
    from {{schema}}.inbox i where i.consumer = of_consumer and i.event_id between of_event and of_event order by i.event_id for share;
  if not found then
    unchanged := of_claim is null and not exists (
      select from {{schema}}.inbox_key k where k.consumer = of_consumer and k.topic = in_topic and k.key_hash = sha256(of_key));
  end if;
  answer := case when not despite_pause and exists (select from {{schema}}.inbox_pause p where p.consumer = of_consumer) then 'busy'
                 when not unchanged then 'changed'
                 when is_erased then 'erased' end;

  if answer is null then
    insert into {{schema}}.external_effect as e (consumer, event_id, step, idempotency_key, state, aggregate_hash)
    values (of_consumer, of_event, of_step, call_key, 'begun', of_aggregate)
        on conflict (consumer, event_id, step) do update
       set repeated_at = {{schema}}.clock(), aggregate_hash = coalesce(e.aggregate_hash, excluded.aggregate_hash)
    returning e.state, e.outcome, e.begun_at, e.repeated_at into effect;
    -- For an event that has been dead, the key's lifetime counts from the first try after its replay.
    answer := case when effect.state = 'done' then 'recorded'
                   when effect.repeated_at is not null and max_unknown <= {{schema}}.clock() - greatest(
                          effect.begun_at, case when of_deaths > 0 or returned then first_try end) then 'expired'
                   when admitted then 'begun'
                   else 'not admitted' end;
    result := effect.outcome;
  end if;
  if answer not in ('begun', 'recorded') then
    raise sqlstate 'MR000';
  end if;
exception when sqlstate 'MR000' then -- rolls back the statements above, and keeps the answer
  return;
end
$$;
-- +goose StatementEnd

-- Ends the lease of a call. The row stays while its event waits for another round. The function also deletes up to sweep old rows that
-- a discard or a crash has left. The commit does not wait for the disk, because a lease ends by itself too.
-- +goose StatementBegin
create function {{schema}}.release_call(of_consumer text, of_event text, taker uuid, sweep integer) returns void
language plpgsql set enable_seqscan = off set enable_sort = off set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  ended record;
begin
  perform set_config('synchronous_commit', 'off', true);
  for ended in
    with own as materialized (
      select consumer, event_id from {{schema}}.inbox_call
       where consumer = of_consumer and event_id = of_event and (holder = taker or holder is null)
         for update
    ), forgotten as materialized (
      select consumer, event_id from {{schema}}.inbox_call
       where since < (select {{schema}}.clock()) - interval '2 days' and lease_until < (select {{schema}}.clock()) - interval '1 hour'
       order by since
       limit sweep
         for update skip locked
    )
    table own union all table forgotten
  loop
    if (select i.state in ('parked', 'blocked') from {{schema}}.inbox i
         where i.consumer = ended.consumer and i.event_id between ended.event_id and ended.event_id order by i.event_id) then
      update {{schema}}.inbox_call set holder = null, lease_until = {{schema}}.clock() where consumer = ended.consumer and event_id = ended.event_id;
    else
      delete from {{schema}}.inbox_call where consumer = ended.consumer and event_id = ended.event_id;
    end if;
  end loop;
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.take_call, {{schema}}.release_call to public;

-- Records the outcome of such a call with an audit row, and reports whether it did. It runs with its owner's rights, so an operator
-- can add a missing outcome, and still cannot read or change one that a call has returned.
create or replace function {{schema}}.record_outcome(of_consumer text, of_event text, of_step text, result bytea, who text, why text) returns boolean language sql
security definer set search_path = pg_catalog, pg_temp as $$
  with recorded as (
    update {{schema}}.external_effect e set state = 'done', outcome = result, done_at = {{schema}}.clock(), by_operator = true
     where e.consumer = of_consumer and e.event_id = of_event and e.step = of_step and e.state = 'begun'
       and exists (select from {{schema}}.external_unknown u where u.consumer = of_consumer and u.event_id = of_event and u.step = of_step)
    returning 1
  ), audited as (
    insert into {{schema}}.audit (actor, action, subject, reason, detail)
    select who, 'call.record', of_consumer || '/' || of_event, why, jsonb_build_object('consumer', of_consumer, 'event_id', of_event, 'step', of_step)
      from recorded
  )
  select exists (select from recorded)
$$;

-- Replaces an operator's outcome while its event is unfinished, and reports whether it did. It waits for a handler that has the event.
create function {{schema}}.replace_outcome(of_consumer text, of_event text, of_step text, result bytea, who text, why text) returns boolean language sql
security definer set search_path = pg_catalog, pg_temp as $$
  with replaced as (
    update {{schema}}.external_effect e set outcome = result, done_at = {{schema}}.clock()
     where e.consumer = of_consumer and e.event_id = of_event and e.step = of_step and e.by_operator
       and (select i.state in ('parked', 'blocked', 'dead') from {{schema}}.inbox i where i.consumer = of_consumer and i.event_id = of_event for share)
       and not exists (select from {{schema}}.inbox_call c
                        where c.consumer = of_consumer and c.event_id = of_event and c.lease_until > {{schema}}.clock())
    returning 1
  ), audited as (
    insert into {{schema}}.audit (actor, action, subject, reason, detail)
    select who, 'call.record', of_consumer || '/' || of_event, why,
           jsonb_build_object('consumer', of_consumer, 'event_id', of_event, 'step', of_step, 'replaced', true)
      from replaced
  )
  select exists (select from replaced)
$$;
revoke all on function {{schema}}.replace_outcome(text, text, text, bytea, text, text) from public;

-- +goose Down
drop function {{schema}}.take_call, {{schema}}.release_call, {{schema}}.replace_outcome;
create or replace function {{schema}}.record_outcome(of_consumer text, of_event text, of_step text, result bytea, who text, why text) returns boolean language sql
security definer set search_path = pg_catalog, pg_temp as $$
  with recorded as (
    update {{schema}}.external_effect e set state = 'done', outcome = result, done_at = {{schema}}.clock()
     where e.consumer = of_consumer and e.event_id = of_event and e.step = of_step and e.state = 'begun'
       and exists (select from {{schema}}.external_unknown u where u.consumer = of_consumer and u.event_id = of_event and u.step = of_step)
    returning 1
  ), audited as (
    insert into {{schema}}.audit (actor, action, subject, reason, detail)
    select who, 'call.record', of_consumer || '/' || of_event, why, jsonb_build_object('consumer', of_consumer, 'event_id', of_event, 'step', of_step)
      from recorded
  )
  select exists (select from recorded)
$$;
alter table {{schema}}.external_effect drop column aggregate_hash, drop column by_operator;
alter table {{schema}}.inbox_call drop column waited;

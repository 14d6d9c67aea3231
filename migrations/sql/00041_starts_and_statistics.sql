-- Where a new consumer starts in the log, and fresh statistics for tables that have outgrown tiny ones.

-- +goose Up

-- The number of a topic's first event that was appended at a time or later. Times rise with numbers, so the search bisects.
-- +goose StatementBegin
create function {{schema}}.log_number_at(of_topic text, since timestamptz) returns bigint language plpgsql stable
set enable_seqscan = off set enable_sort = off set jit = off as $$
declare
  low  bigint := 0;
  high bigint := {{schema}}.log_end(of_topic);
  half bigint;
  r    record;
begin
  while low < high loop
    half := (low + high) / 2;
    select l.first + l.events as next, l.at into r from {{schema}}.outbox_log l where l.topic = of_topic and l.first <= half order by l.first desc limit 1;
    if r.at >= since then
      high := half;
    else
      low := greatest(r.next, half + 1);
    end if;
  end loop;
  return low;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.log_number_at(text, timestamptz) from public;

-- The undeleted events below a number, of the rows from another number on. received_at is the time of the first receipt.
-- +goose StatementBegin
create function {{schema}}.log_receipts(of_topic text, low bigint, high bigint)
returns table (number bigint, appended_at timestamptz, received_at timestamptz) language sql stable
set enable_seqscan = off set enable_sort = off set jit = off as $$
  select l.first + u.n - 1, l.at,
         (select min(b.sent_at) from {{schema}}.outbox_receipt_batch b
           where b.shard = o.shard and b.bucket = o.position >> 10 and o.position = any(b.positions))
    from {{schema}}.outbox_log l
   cross join lateral unnest(l.event_ids) with ordinality u(id, n)
   cross join lateral (select o.shard, o.position from {{schema}}.outbox o where o.event_id = u.id and (o.created_at <= l.written_until) is true offset 0) o
   where l.topic = of_topic and l.first >= low and l.first < high and l.first + u.n <= high
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.log_receipts(text, bigint, bigint) from public;

-- The number after the last deleted event among those that were sent before retention's cut-off, or low if none from low on is
-- deleted. A delayed event can be deleted soon after its sending. That is no sign of an expired past, so younger rows do not count.
-- +goose StatementBegin
create function {{schema}}.log_unbroken_from(of_topic text, low bigint) returns bigint language plpgsql stable
set enable_seqscan = off set enable_sort = off set jit = off as $$
declare
  cut_off timestamptz := (select cleaned_until from {{schema}}.ledger_control);
  start   bigint;
  deleted bigint;
  r       {{schema}}.outbox_log;
begin
  -- Only a pass that deletes raises cleaned_until. The longest duration, 292 years, means for ever.
  select greatest(cut_off, c.succeeded_at - age.ms * interval '1 millisecond') into cut_off
    from {{schema}}.retention_control c,
         (select case when max((policy ->> 'outbox_ms')::bigint) < 9e12 then max((policy ->> 'outbox_ms')::bigint) end as ms from {{schema}}.retention_cleaner) age
   where cut_off is not null;
  start := {{schema}}.log_number_at(of_topic, coalesce(cut_off, '-infinity'));
  for r in select * from {{schema}}.outbox_log l where l.topic = of_topic and l.first < start order by l.first desc loop
    exit when r.first + r.events < start or start <= low;
    select max(u.n) into deleted from unnest(r.event_ids) with ordinality u(id, n)
     where not exists (select from {{schema}}.outbox o where o.event_id = u.id and (o.created_at <= r.written_until) is true offset 0);
    start := r.first + coalesce(deleted, 0);
    exit when deleted is not null;
  end loop;
  return greatest(start, low);
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.log_unbroken_from(text, bigint) from public;

-- Makes a consumer's cursor, and returns no row if it has one. The consumer wants the events that were sent since a time, or all if
-- that is null. An earlier declaration takes the place of a later subscribed_at, because a replica may have run since then.
-- past is how many events the cursor has before it, and incomplete says that retention has deleted wanted events.
--
-- Reconciliation and retention compare receipts with new_at. So each event before the cursor needs a receipt that is older than new_at.
-- A receipt follows its append closely, and only the nearest events can lack one. This sets new_at again after the trigger note_cursor has cleared it.
-- +goose StatementBegin
create function {{schema}}.start_cursor(of_consumer text, of_topic text, since timestamptz, subscribed_at timestamptz)
returns table (past bigint, incomplete boolean) language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  nearest constant integer := 10000;
  wanted  bigint := 0;
  start   bigint;
begin
  perform {{schema}}.require_broker('postgres');
  perform from {{schema}}.ledger_control for share; -- no cleaner deletes until the cursor is visible
  if since is not null then
    since := least(since, subscribed_at, case when since >= subscribed_at then
                   (select new_at from {{schema}}.inbox_subscription where consumer = of_consumer and topic = of_topic) end);
    wanted := {{schema}}.log_number_at(of_topic, since);
    select coalesce(min(e.number), wanted) into wanted from {{schema}}.log_receipts(of_topic, wanted - nearest, wanted) e
     where e.appended_at > since - interval '1 minute' and (e.received_at < since) is not true;
  end if;
  start := {{schema}}.log_unbroken_from(of_topic, wanted);
  if start > wanted then
    -- The nearest events may all be deleted. The time of their row in the log then stands for their receipts.
    select greatest(since, max(e.received_at) + interval '1 microsecond',
                    (select l.at from {{schema}}.outbox_log l where l.topic = of_topic and l.first < start order by l.first desc limit 1)) into since
      from {{schema}}.log_receipts(of_topic, (select max(first) from {{schema}}.outbox_log where topic = of_topic and first < start) - nearest, start) e
     where e.received_at < e.appended_at + interval '1 minute';
  end if;
  insert into {{schema}}.inbox_cursor (consumer, topic, next) values (of_consumer, of_topic, start) on conflict do nothing;
  if found then
    update {{schema}}.inbox_subscription set new_at = since where consumer = of_consumer and topic = of_topic;
    return query select {{schema}}.log_end(of_topic) - start, start > wanted;
  end if;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.start_cursor(text, text, timestamptz, timestamptz) from public;

-- A consumer that began in the log keeps that start after the switch to Kafka.
-- +goose StatementBegin
create or replace function {{schema}}.note_start() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  update {{schema}}.inbox_subscription
     set topic_id = new.topic_id, starts = starts || jsonb_build_object(new.kafka_partition, new.next_offset)
   where consumer = new.consumer and topic = new.topic and new_at is not null
     and coalesce(topic_id = new.topic_id, true) and starts -> new.kafka_partition::text is null
     and not exists (select from {{schema}}.inbox_cursor c where c.consumer = new.consumer and c.topic = new.topic);
  return null;
end
$$;
-- +goose StatementEnd

-- On a table of a few pages, every plan looks cheap, and a session keeps the one that it has made. So this analyses each consumers'
-- table that has doubled since it was that small, which ends those plans in all sessions. Autovacuum can take minutes to do so.
-- +goose StatementBegin
create function {{schema}}.renew_statistics() returns void language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  outgrown regclass;
begin
  for outgrown in
    select oid from pg_class
     where oid in ('{{schema}}.inbox'::regclass, '{{schema}}.inbox_key'::regclass, '{{schema}}.inbox_call'::regclass, '{{schema}}.external_effect'::regclass)
       and case when relpages < 128 then pg_relation_size(oid) > 2 * greatest(relpages, 2) * current_setting('block_size')::bigint end
  loop
    execute format('analyze (skip_locked) %s', outgrown);
  end loop;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.renew_statistics() from public;

-- +goose Down
drop function {{schema}}.renew_statistics, {{schema}}.start_cursor, {{schema}}.log_unbroken_from, {{schema}}.log_receipts, {{schema}}.log_number_at;
-- +goose StatementBegin
create or replace function {{schema}}.note_start() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  update {{schema}}.inbox_subscription
     set topic_id = new.topic_id, starts = starts || jsonb_build_object(new.kafka_partition, new.next_offset)
   where consumer = new.consumer and topic = new.topic and new_at is not null
     and coalesce(topic_id = new.topic_id, true) and starts -> new.kafka_partition::text is null;
  return null;
end
$$;
-- +goose StatementEnd

-- Erasure: the mark of erased events, and what keeps consumers from storing or handling them later.

-- +goose Up

-- This reads the inbox once, and consumers wait meanwhile. To avoid that, create the index CONCURRENTLY beforehand.
create index if not exists inbox_closed_idx on {{schema}}.inbox (consumer) where state in ('discarded', 'superseded');

-- The mark outlives its event, because the topic and copies of an archive may still have the content.
create table {{schema}}.erased_event (
  event_id        text collate "C" primary key,
  topic           text collate "C", -- null = only an archive or an external call knew the event
  kafka_partition integer,
  kafka_offset    bigint,
  payload_hash    bytea,            -- as in inbox
  erased_at       timestamptz not null default {{schema}}.clock()
);
create index erased_event_place_idx on {{schema}}.erased_event (topic, kafka_partition, kafka_offset);

-- Returns those of the events that are erased. An erasure takes this lock exclusively, so the answer stays true until the caller's
-- transaction ends, and an erasure sees what that transaction wrote. Every role may ask.
-- +goose StatementBegin
create function {{schema}}.erased(event_ids text[]) returns setof text language plpgsql volatile
security definer set search_path = pg_catalog, pg_temp as $$
begin
  perform pg_advisory_xact_lock_shared('{{schema}}.erased_event'::regclass::oid::integer, 0);
  return query select e.event_id from {{schema}}.erased_event e where e.event_id = any(event_ids);
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.erased(text[]) to public;

-- A record that is still in its topic can fail after the erasure. It is stored as discarded, without content. The consumer sees a
-- duplicate and writes no dead-letter record. A trigger also binds older programs, and it does not run for an event that succeeds.
-- +goose StatementBegin
create function {{schema}}.keep_erased() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  if not exists (select from {{schema}}.erased(array[new.event_id, new.headers ->> 'event_id', new.headers ->> 'original_event_id'])) then
    return new;
  end if;
  insert into {{schema}}.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, record_time, payload_hash, attempts, headers)
  values (new.consumer, new.event_id, 'discarded', new.topic, new.kafka_partition, new.kafka_offset, new.record_time, new.payload_hash,
          new.attempts, '{"millrace_erased": "true"}')
      on conflict do nothing;
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.keep_erased() from public;
create trigger keep_erased before insert on {{schema}}.inbox
  for each row when (new.state in ('parked', 'blocked', 'dead')) execute function {{schema}}.keep_erased();

-- A new consumer stores its offset before it reads. It gets a row for each erased event ahead, so it takes those for duplicates.
-- +goose StatementBegin
create function {{schema}}.withhold_erased() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  perform from {{schema}}.erased('{}'); -- waits for an erasure that has not seen this consumer
  insert into {{schema}}.inbox (consumer, event_id, state, topic, payload_hash, attempts, headers)
  select new.consumer, e.event_id, 'discarded', e.topic, e.payload_hash, 0, '{"millrace_erased": "true"}'
    from {{schema}}.erased_event e
   where e.topic = new.topic and (e.kafka_partition = new.kafka_partition and e.kafka_offset >= new.next_offset or e.kafka_partition is null)
   order by e.event_id
      on conflict do nothing;
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.withhold_erased() from public;
create trigger withhold_erased after insert on {{schema}}.inbox_offset for each row execute function {{schema}}.withhold_erased();

-- +goose Down
drop function {{schema}}.keep_erased(), {{schema}}.withhold_erased() cascade;
drop function {{schema}}.erased(text[]);
drop table {{schema}}.erased_event;
drop index {{schema}}.inbox_closed_idx;

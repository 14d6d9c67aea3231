-- The inbox's rules stay the same, and cost an ordinary event less. PostgreSQL parses each CHECK and each trigger's WHEN again for
-- every statement, but keeps the plans of a PL/pgSQL function. No table is scanned or rewritten.

-- +goose Up

-- +goose StatementBegin
create function {{schema}}.inbox_valid(consumer text, event_id text, state text, due_at timestamptz, headers jsonb)
returns boolean language plpgsql immutable parallel safe as $$
begin
  return octet_length(consumer) between 1 and 100 and octet_length(event_id) between 1 and 255
     and state = any('{done, parked, blocked, dead, superseded, discarded}'::text[])
     and (state = 'done' or headers is not null) and (state = 'parked') = (due_at is not null);
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.inbox_valid(text, text, text, timestamptz, jsonb) to public;

alter table {{schema}}.inbox
  drop constraint inbox_consumer_check, drop constraint inbox_event_id_check, drop constraint inbox_state_check,
  drop constraint inbox_check, drop constraint inbox_check1,
  add constraint inbox_valid check ({{schema}}.inbox_valid(consumer, event_id, state, due_at, headers)) not valid;

-- +goose StatementBegin
create or replace function {{schema}}.keep_erased() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  if new.state not in ('parked', 'blocked', 'dead') then
    return new;
  end if;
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
-- Every row that is not done has headers.
create or replace trigger keep_erased before insert on {{schema}}.inbox
  for each row when (new.headers is not null) execute function {{schema}}.keep_erased();

-- +goose Down
-- +goose StatementBegin
create or replace function {{schema}}.keep_erased() returns trigger language plpgsql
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
create or replace trigger keep_erased before insert on {{schema}}.inbox
  for each row when (new.state in ('parked', 'blocked', 'dead')) execute function {{schema}}.keep_erased();
alter table {{schema}}.inbox
  drop constraint inbox_valid,
  add constraint inbox_consumer_check check (octet_length(consumer) between 1 and 100),
  add constraint inbox_event_id_check check (octet_length(event_id) between 1 and 255),
  add constraint inbox_state_check check (state in ('done', 'parked', 'blocked', 'dead', 'superseded', 'discarded')),
  add constraint inbox_check check (state = 'done' or headers is not null),
  add constraint inbox_check1 check ((state = 'parked') = (due_at is not null));
drop function {{schema}}.inbox_valid(text, text, text, timestamptz, jsonb);

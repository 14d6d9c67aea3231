-- A replay during a pause also delivers the event that it has decoded from a raw record. The row of such an event has a stack before
-- its first round. No table is locked.

-- +goose Up

-- +goose StatementBegin
create or replace function {{schema}}.first_due(of_consumer text, of_topic text, since timestamptz, until timestamptz, paused_at timestamptz)
returns timestamptz language plpgsql stable set enable_sort = off as $$
begin
  return (select due_at from {{schema}}.inbox
           where consumer = of_consumer and topic = of_topic and state = 'parked' and due_at between since and until
             and (paused_at is null or (replays > 0 and rounds = 0 or rounds < 0 and stack is not null) and updated_at >= paused_at)
           order by due_at limit 1);
end
$$;
-- +goose StatementEnd

-- +goose Down

-- +goose StatementBegin
create or replace function {{schema}}.first_due(of_consumer text, of_topic text, since timestamptz, until timestamptz, paused_at timestamptz)
returns timestamptz language plpgsql stable set enable_sort = off as $$
begin
  return (select due_at from {{schema}}.inbox
           where consumer = of_consumer and topic = of_topic and state = 'parked' and due_at between since and until
             and (paused_at is null or replays > 0 and rounds = 0 and updated_at >= paused_at)
           order by due_at limit 1);
end
$$;
-- +goose StatementEnd

-- Two lookups of waiting events that must use their index, whatever the statistics say. One runs in a handler's transaction, whose
-- settings must not change. The other runs in each poll, which stays one statement.
--
-- These functions can do only what their caller can, so they are everybody's. Their operators fit exactly, so they need no search_path.

-- +goose Up

-- Returns the id of a key's first blocked event from a sequence on, or null. Only inbox_key_idx gives that without a sort.
-- +goose StatementBegin
create function {{schema}}.first_blocked(of_consumer text, of_topic text, of_key bytea, since bigint) returns text
language plpgsql stable strict set enable_sort = off as $$
begin
  return (select event_id from {{schema}}.inbox
           where consumer = of_consumer and topic = of_topic and key_hash = of_key and state = 'blocked' and sequence >= since
           order by sequence limit 1);
end
$$;
-- +goose StatementEnd

-- Returns the earliest time in a period at which a parked event is due, or null. After paused_at, which may be null, only events that
-- were replayed since then count. Only inbox_due_idx gives that without a sort.
-- +goose StatementBegin
create function {{schema}}.first_due(of_consumer text, of_topic text, since timestamptz, until timestamptz, paused_at timestamptz)
returns timestamptz language plpgsql stable set enable_sort = off as $$
begin
  return (select due_at from {{schema}}.inbox
           where consumer = of_consumer and topic = of_topic and state = 'parked' and due_at between since and until
             and (paused_at is null or replays > 0 and rounds = 0 and updated_at >= paused_at)
           order by due_at limit 1);
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.first_blocked, {{schema}}.first_due to public;

-- +goose Down
drop function {{schema}}.first_blocked, {{schema}}.first_due;

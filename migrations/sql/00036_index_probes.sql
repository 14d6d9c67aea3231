-- Lookups that a writer can repeat many times in one transaction use their index, whatever size the table had when they were planned.
--
-- A session keeps a plan until the table is analysed again, and autovacuum does not see the rows of an open transaction. So a plan
-- for a small table would scan all that the transaction has written, for each event. Only a function can have a setting of the
-- planner without changing the caller's.
--
-- These functions can do only what their caller can, so they are everybody's. Their operators fit exactly, so they need no search_path.

-- +goose Up

-- Returns an aggregate's highest version in the outbox, or null. Only outbox_aggregate_version_key gives that without a sort.
-- +goose StatementBegin
create function {{schema}}.last_version(of_type text, of_id text) returns bigint language plpgsql stable set enable_sort = off as $$
declare
  version bigint;
begin
  select aggregate_version into version from {{schema}}.outbox
   where aggregate_type = of_type and aggregate_id = of_id order by aggregate_version desc limit 1;
  return version;
end
$$;
-- +goose StatementEnd

-- Returns the id of the stored event that an event conflicts with, or null. A conflict on event_id takes precedence.
-- +goose StatementBegin
create function {{schema}}.conflicting_event(id text, of_type text, of_id text, version bigint, in_topic text, named text) returns text
language plpgsql stable set enable_seqscan = off as $$
begin
  return coalesce(
    (select event_id from {{schema}}.outbox where event_id = id),
    (select event_id from {{schema}}.outbox
      where aggregate_type = of_type and aggregate_id = of_id and aggregate_version = version and topic = in_topic and event_type = named));
end
$$;
-- +goose StatementEnd

-- These two report whether the timer was waiting. They wait while it is being fired, and then find no row.
-- +goose StatementBegin
create function {{schema}}.move_timer(in_topic text, named text, of_key text, due timestamptz) returns boolean
language plpgsql set enable_seqscan = off as $$
begin
  update {{schema}}.outbox_timer set id = default, due_at = due, failures = 0, retry_at = null, last_error = null
   where topic = in_topic and event_type = named and key = of_key;
  return found;
end
$$;
-- +goose StatementEnd
-- +goose StatementBegin
create function {{schema}}.cancel_timer(in_topic text, named text, of_key text) returns boolean language plpgsql set enable_seqscan = off as $$
begin
  delete from {{schema}}.outbox_timer where topic = in_topic and event_type = named and key = of_key;
  return found;
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.last_version, {{schema}}.conflicting_event, {{schema}}.move_timer, {{schema}}.cancel_timer to public;

alter function {{schema}}.publish set enable_sort = off; -- it has the query of last_version
alter function {{schema}}.erased set enable_seqscan = off;

-- +goose Down
alter function {{schema}}.erased reset enable_seqscan;
alter function {{schema}}.publish reset enable_sort;
drop function {{schema}}.last_version, {{schema}}.conflicting_event, {{schema}}.move_timer, {{schema}}.cancel_timer;

-- Checks a topic with a pattern, which is cheaper than translate and gives the same answers.
-- A session keeps a pattern compiled, and one without a counted repetition is quick. No table is locked.

-- +goose Up

-- +goose StatementBegin
create or replace function {{schema}}.outbox_valid(event_id text, topic text, kind text, event_version integer,
                                                   aggregate_type text, aggregate_id text, aggregate_version bigint)
returns boolean language plpgsql immutable parallel safe as $$
begin
  return octet_length(event_id) between 1 and 255
     and octet_length(topic) between 1 and 249 and topic not in ('.', '..') and topic collate "C" !~ '[^a-zA-Z0-9._-]'
     and kind in ('fact', 'command') and event_version > 0 and coalesce(aggregate_version, 1) > 0
     and pg_catalog.num_nulls(aggregate_type, aggregate_id, aggregate_version) in (0, 3);
end
$$;
-- +goose StatementEnd

-- +goose Down
-- The function stays, because it gives the same answers.

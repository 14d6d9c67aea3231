-- A function inserts the inbox row of a single event. It keeps its plan behind a pooler, where a client can prepare nothing.

-- +goose Up

-- Limits a handler's transaction, and inserts the row of its event. Returns false if the event has a row already or its key is
-- blocked. The insert waits for a lock for insert_lock, and the handler for effect_lock_ms or a third of statement_timeout.
--
-- Without the planner's settings, a plan for an empty inbox_key would go on scanning it, and each event without a key would be planned.
-- The function can do only what its caller can, so it is everybody's. Its operators fit exactly, so it needs no search_path.
-- +goose StatementBegin
create function {{schema}}.mark_event(
  of_consumer text, id text, attempt integer, in_topic text, in_partition integer, at_offset bigint, at_time timestamptz,
  payload_sha bytea, key_sha bytea, idle text, insert_lock text, effect_lock_ms bigint
) returns boolean language plpgsql set enable_seqscan = off set plan_cache_mode = force_generic_plan as $$
declare
  unused text; -- an assignment is cheaper than PERFORM, which starts the executor
begin
  unused := set_config('idle_in_transaction_session_timeout', idle, true) || set_config('lock_timeout', insert_lock, true);
  if current_setting('synchronous_commit') = 'off' then
    unused := set_config('synchronous_commit', 'on', true);
  end if;
  if current_setting('transaction_timeout', true) <> '0' then
    unused := set_config('transaction_timeout', '0', true);
  end if;

  insert into {{schema}}.inbox (consumer, event_id, state, attempts, topic, kafka_partition, kafka_offset, record_time, payload_hash)
  select of_consumer, id, 'done', attempt, in_topic, in_partition, at_offset, at_time, payload_sha
   where not exists (select from {{schema}}.inbox_key where consumer = of_consumer and topic = in_topic and key_hash = key_sha)
      on conflict do nothing;
  if not found then
    return false;
  end if;

  unused := set_config('millrace.handling', 'on', true) || set_config('lock_timeout', least(effect_lock_ms,
    ceil(date_part('epoch', nullif(current_setting('statement_timeout'), '0')::interval) * 1000::float8 / 3::float8)::bigint)::text, true);
  return true;
end
$$;
-- +goose StatementEnd
grant execute on function {{schema}}.mark_event to public;

-- +goose Down
drop function {{schema}}.mark_event;

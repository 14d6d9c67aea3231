-- Makes an append to the log cheaper, and lets readers in the same process take its events from memory. This migration locks no table.

-- +goose Up

-- Appends a row and returns the topic's end. A number follows only a committed row, so no row appears behind a reader. Of two
-- appends that collide, the loser tries again.
--
-- The commit does not wait for the disk. A receipt or cursor that relies on the row comes later in the WAL, and is lost with it.
--
-- A caller that has the events in memory can set millrace.confirm_append. If none of them was erased or deleted, the function then
-- sets millrace.appended_at to the row's time. These are settings, so that one statement works before and after migration 57.
--
-- Calls of other functions cost more than the insert, so the usual append makes only one.
-- +goose StatementBegin
create or replace function {{schema}}.append_log(of_topic text, ids text[], size bigint, youngest timestamptz, has_edits boolean, under_anchor text)
returns bigint language plpgsql security definer set search_path = pg_catalog, pg_temp
set enable_seqscan = off set enable_sort = off set jit = off set plan_cache_mode = force_generic_plan as $$
declare
  ignored text := set_config('synchronous_commit', 'off', true);
  chosen text;
  reached bigint;
  appended_at timestamptz;
  intact bigint;
begin
  if {{schema}}.anchor() is distinct from under_anchor then
    perform {{schema}}.require_anchor(under_anchor);
  end if;
  select c.broker into chosen from {{schema}}.outbox_carrier c;
  if chosen is distinct from 'postgres' then
    perform {{schema}}.require_broker('postgres');
  end if;
  loop
    insert into {{schema}}.outbox_log (topic, first, events, bytes, event_ids, written_until, edited)
    values (of_topic,
            coalesce((select l.first + l.events from {{schema}}.outbox_log l where l.topic = of_topic order by l.first desc limit 1),
                     {{schema}}.log_end(of_topic)),
            cardinality(ids), size, ids, youngest, has_edits)
        on conflict do nothing
    returning first + events, at into reached, appended_at;
    exit when found;
  end loop;
  if current_setting('millrace.confirm_append', true) = 'true' then
    -- An erased event has no payload. A tombstone has none either, so readers get it from the table.
    perform from {{schema}}.outbox o where o.event_id = any(ids) and (o.payload is not null and o.created_at <= youngest) is true;
    get diagnostics intact = row_count;
    if intact = cardinality(ids) then
      ignored := set_config('millrace.appended_at', btrim(to_json(appended_at)::text, '"'), true); -- JSON ignores DateStyle
    end if;
  end if;
  return reached;
end
$$;
-- +goose StatementEnd

-- +goose Down
-- +goose StatementBegin
create or replace function {{schema}}.append_log(of_topic text, ids text[], size bigint, youngest timestamptz, has_edits boolean, under_anchor text)
returns bigint language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  reached bigint;
begin
  perform {{schema}}.require_anchor(under_anchor), set_config('synchronous_commit', 'off', true);
  if {{schema}}.broker() <> 'postgres' then
    perform {{schema}}.require_broker('postgres');
  end if;
  while reached is null loop
    insert into {{schema}}.outbox_log (topic, first, events, bytes, event_ids, written_until, edited)
    values (of_topic, {{schema}}.log_end(of_topic), cardinality(ids), size, ids, youngest, has_edits)
        on conflict do nothing
    returning first + events into reached;
  end loop;
  return reached;
end
$$;
-- +goose StatementEnd

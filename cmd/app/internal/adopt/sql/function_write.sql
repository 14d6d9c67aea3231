-- Creates the function that writes an event to the outbox, and the function of the trigger.
--
-- adopt_write returns the event_id, or null if the outbox has the same event already. Watermill allows ids and metadata that the
-- outbox's columns refuse, and running writers must not fail. So a column is set only from a valid value, and the column metadata
-- restores the rest: a string sets a key and null removes one, as internal/format/stored describes.
--
-- Watermill's PoisonQueue and Requeuer publish a message again under its id, with more metadata. Such a copy needs a row of its own.
-- Its metadata keeps the original event_id for consumers, and adopted_row names the row for reconciliation.
create or replace function {{schema}}.adopt_write(id text, destination text, body bytea, meta jsonb, due timestamptz) returns text
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
  named     constant text := coalesce(nullif(meta ->> 'event_type', ''), meta ->> 'name');
  versioned boolean := octet_length(meta ->> 'aggregate_type') between 1 and 255 and octet_length(meta ->> 'aggregate_id') between 1 and 255
                       and meta ->> 'aggregate_version' ~ '^[1-9][0-9]{0,17}$';
  -- A delay belongs to the failure only in a poison message, where DelayOnError has set it.
  failure   constant text[] := '{reason_poisoned,topic_poisoned,handler_poisoned,subscriber_poisoned,_watermill_requeuer_retries}'::text[]
                               || case when meta ? 'topic_poisoned' then '{_watermill_delayed_until}'::text[] end;
  history   constant text[] := array(select coalesce(meta ->> key, '') from unnest(failure) key);
  -- A message for a poison topic leaves the id to the copy that returns.
  is_copy   boolean := coalesce(nullif(meta ->> 'topic_poisoned', '') <> destination, false);
  other     record;
begin
  id := coalesce(nullif(id, ''), gen_random_uuid()::text);
  meta := meta - 'event_id' - 'adopted_row';
  loop
    if is_copy then
      meta := jsonb_build_object('event_id', id) || meta;
      id := encode(substr(sha256(convert_to(id || '/' || destination || '/' || history::text, 'UTF8') || coalesce(body, '')), 1, 16), 'hex')::uuid::text;
      meta := meta || jsonb_build_object('adopted_row', id);
      is_copy := false;
    end if;
    insert into {{schema}}.outbox (event_id, topic, kind, aggregate_type, aggregate_id, aggregate_version, event_type, event_version,
                                   tenant, partition_key, payload, metadata, deliver_at)
    values (id, destination, case meta ->> 'event_kind' when 'command' then 'command' else 'fact' end,
            case when versioned then meta ->> 'aggregate_type' end, case when versioned then meta ->> 'aggregate_id' end,
            (case when versioned then meta ->> 'aggregate_version' end)::bigint,
            case when octet_length(named) <= 255 then named else '' end,
            coalesce(substring(meta ->> 'event_version' from '^[1-9][0-9]{0,8}$')::integer, 1),
            case when octet_length(meta ->> 'tenant') between 1 and 255 then meta ->> 'tenant' end,
            coalesce(meta ->> 'partition_key', nullif(meta ->> 'aggregate_id', '')), body,
            '{"event_kind": null, "event_version": null, "event_type": null, "partition_key": null}'::jsonb || meta,
            case when due > {{schema}}.clock() then due end)
        on conflict do nothing;
    if found then
      return id;
    end if;
    select o.topic = destination as same_topic, o.payload is not distinct from body as same_payload,
           array(select coalesce(o.metadata ->> key, '') from unnest(failure) key) = history as same_history
      into other from {{schema}}.outbox o where o.event_id = id;
    if other.same_payload and other.same_topic and other.same_history then
      return null;
    elsif other.same_payload and (other.same_topic or array_to_string(history, '') <> '') then
      is_copy := true;
    elsif found then
      meta := jsonb_build_object('adopted_id', id) || meta;
      id := encode(substr(sha256(convert_to(id || '/' || destination || '/', 'UTF8') || coalesce(body, '')), 1, 16), 'hex')::uuid::text;
    elsif versioned then
      versioned := false;
    else
      raise exception 'another event has the position of event %: has the sequence of outbox.position been reset?', id;
    end if;
  end loop;
end
$$;

-- It runs with its owner's privileges, so the old writers need no grant. A row that it cannot read stays in the old table.
create or replace function {{schema}}.adopt_redirect() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
  body bytea;
  e    record;
begin
  if pg_typeof(new.payload) = 'bytea'::regtype then
    body := new.payload;
  else
    body := convert_to(new.payload::text, 'UTF8');
  end if;
  e := {{schema}}.adopt_read(new.uuid::text, body, new.metadata::text, tg_argv[0]::jsonb);
  if e.problem is not null then
    raise warning 'millrace adopt: row % stays in table %: %', new."offset", tg_table_name, e.problem;
    return new;
  end if;
  perform {{schema}}.adopt_write(e.id, e.topic, e.payload, e.metadata, e.due);
  return null;
end
$$;

revoke all on function {{schema}}.adopt_read, {{schema}}.adopt_write, {{schema}}.adopt_redirect from public

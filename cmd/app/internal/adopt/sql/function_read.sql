-- Creates the function that reads a row of watermill-sql as an event. Plan, import and trigger share it, so they cannot disagree.
-- It reports a bad row in the column problem, because an error would abort the writer's business transaction.
-- The envelope's fields are those of Watermill's components/forwarder/envelope.go.
create or replace function {{schema}}.adopt_read(uuid text, body bytea, wrapper text, rules jsonb,
  out id text, out topic text, out payload bytea, out metadata jsonb, out due timestamptz, out problem text)
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
  envelope jsonb;
  source   text;
  key      text;
begin
  if rules ? 'plain_topic' then
    topic := rules ->> 'plain_topic';
    payload := body;
    metadata := wrapper::jsonb;
  elsif strpos(wrapper, '"topic_poisoned"') > 0 and position('"destination_topic"'::bytea in coalesce(body, '')) = 0 then
    problem := 'it is a poison message'; -- table_plan.go knows this text
    return;
  else
    -- A plain payload need not be JSON. An envelope in another format names its field as Go does.
    if position('destination_topic'::bytea in body) > 0 or position('DestinationTopic'::bytea in body) > 0 then
      envelope := convert_from(body, 'UTF8')::jsonb;
    end if;
    topic := envelope ->> 'destination_topic';
    if topic is null then
      problem := 'it is not an envelope of the forwarder (for a table of plain messages, add --plain-topic)'; -- table_plan.go knows this text
      return;
    end if;
    uuid := envelope ->> 'uuid';
    payload := decode(envelope ->> 'payload', 'base64');
    metadata := envelope -> 'metadata';
  end if;
  metadata := coalesce(nullif(metadata, 'null'), '{}');
  if metadata ->> 'millrace_uuid' <> uuid then -- copied from another message
    metadata := metadata - 'millrace_uuid';
  end if;
  if length(topic) > 249 or topic collate "C" !~ '^[a-zA-Z0-9._-]+$' or topic in ('.', '..') then
    problem := format('Kafka allows no topic %L', left(topic, 255));
  elsif exists (select from jsonb_each(metadata) m where jsonb_typeof(m.value) <> 'string') then
    problem := 'its metadata has a value that is not a string';
  end if;
  id := coalesce(nullif(metadata ->> 'event_id', ''), uuid, '');
  if octet_length(id) > 255 or id ~ E'[\\x01-\\x1f\\x7f-\\x9f]' then
    problem := 'its id has a control character or more than 255 bytes';
  end if;
  for source in select jsonb_array_elements_text(rules -> 'keys') loop
    if not starts_with(source, 'payload:') then
      key := case when starts_with(source, 'fixed:') then substr(source, 7)
                  when source = '_watermill_message_uuid' then uuid
                  else metadata ->> source end;
    elsif substr(btrim(payload, E' \t\r\n'), 1, 1) = '{' then
      -- The operator ->> refuses an escaped NUL in any field, so it reads a copy without one, unless that may change the key.
      key := replace(convert_from(payload, 'UTF8'), E'\\u0000', E'\\u0001')::json ->> substr(source, 9);
      if key ~ E'\\x01|u0001' then
        key := convert_from(payload, 'UTF8')::json ->> substr(source, 9);
      end if;
    end if;
    if key is not null then
      metadata := metadata || jsonb_build_object('partition_key', key);
      exit;
    end if;
  end loop;
  -- The delayed subscriber of watermill-sql looks at the row's own metadata, not into the envelope.
  due := (wrapper::jsonb ->> '_watermill_delayed_until')::timestamptz;
exception when data_exception then
  problem := sqlerrm;
end
$$

-- The trigger that wakes relays costs a short transaction less. This migration locks no table.

-- +goose Up

-- Transactions that notify commit one after the other. So a transaction notifies only if it gets the lock of the current 50 ms. With one
-- lock for all times, a transaction that stays open would silence all others.
--
-- PostgreSQL sets up each call in an expression again for each transaction, and PERFORM costs as much as a statement. So add neither.
-- +goose StatementBegin
create or replace function {{schema}}.outbox_wake_up() returns trigger language plpgsql as $$
declare
  woken text;
  ignored boolean;
begin
  -- A long transaction would collect locks, so it notes its first one in a setting. That is costly, so its first 50 ms skip it.
  if date_bin(interval '50 ms', {{schema}}.clock(), now()) <> now() then
    woken := pg_catalog.concat('millrace.woken_', tg_relid);
    if current_setting(woken, true) = 'on' then
      return null;
    end if;
  end if;
  -- Somebody else may fill the queue, and a full one fails the commit.
  if pg_try_advisory_xact_lock(tg_relid::integer,
                               ((date_part('epoch'::text, {{schema}}.clock()) * 20::double precision)::bigint % 2000000000::bigint)::integer)
     and pg_notification_queue_usage() < 0.5::double precision then
    -- The channel's name is computed only once in a session.
    ignored := pg_notify(left('outbox_wake_up_'::text || (parse_ident('{{schema}}'::text, true))[1], 63), '') is null;
    if woken is not null then
      woken := set_config(woken, 'on', true);
    end if;
  end if;
  return null;
end
$$;
-- +goose StatementEnd

-- +goose Down
-- +goose StatementBegin
create or replace function {{schema}}.outbox_wake_up() returns trigger language plpgsql as $$
declare
  woken constant text := pg_catalog.concat('millrace.woken_', tg_relid);
begin
  -- Transactions that notify commit one after the other, so only the one does that gets the lock of the current 50 ms: with
  -- one lock for all times, a transaction that stays open would silence all others. It notifies once, or it would collect
  -- locks for as long as it writes events. And not into a queue that somebody else fills: a full one fails the commit.
  if coalesce(current_setting(woken, true), '') = ''
     and pg_try_advisory_xact_lock(tg_relid::integer,
                                   (floor(extract(epoch from {{schema}}.clock()) * 20::numeric)::bigint % 2000000000::bigint)::integer)
     and pg_notification_queue_usage() < 0.5::double precision then
    perform set_config(woken, 'on', true), pg_notify(left(pg_catalog.concat('outbox_wake_up_', tg_table_schema), 63), '');
  end if;
  return null;
end
$$;
-- +goose StatementEnd

-- The carrier: who takes events to Kafka, relays or Debezium. Triggers refuse what the carrier cannot do, so they bind older
-- programs too. None of them runs for an ordinary event.

-- +goose Up

-- One row. Without it, relays are the carrier.
create table {{schema}}.outbox_carrier (
  one           boolean primary key default true check (one),
  carrier       text collate "C" not null default 'relay' check (carrier in ('relay', 'debezium')),
  since         timestamptz,               -- null = never switched
  publication   text collate "C",
  slot          text collate "C",          -- stays after the switch back, because a late connector makes the slot again
  closed_at     pg_lsn,                    -- the outbox has not been in the publication from here until the next switch
  carried_until bigint not null default 0  -- the highest position that Debezium was ever given
);
insert into {{schema}}.outbox_carrier default values;

-- Under Debezium, the one process that reads receipts from the topics has a relay's lease and owns all shards.
alter table {{schema}}.outbox_relay add column carrier text collate "C" not null default 'relay';
create unique index outbox_relay_debezium_key on {{schema}}.outbox_relay (carrier) where carrier = 'debezium';

-- The share lock makes a switch wait for the caller's transaction, and fails a transaction whose snapshot is older than a switch.
-- +goose StatementBegin
create function {{schema}}.obey_carrier() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  c {{schema}}.outbox_carrier;
  debezium boolean;
  restoring constant boolean := coalesce(current_setting('millrace.restoring', true) = 'on', false);
  refusal text;
begin
  select * into c from {{schema}}.outbox_carrier for share;
  debezium := coalesce(c.carrier = 'debezium', false);
  case tg_table_name
  when 'outbox_relay' then
    if debezium and new.carrier = 'relay' then
      refusal := 'Debezium carries this outbox, so no relay may send: see "millrace carrier status"';
    elsif not debezium and new.carrier = 'debezium' then
      refusal := 'relays carry this outbox, and they write its receipts';
    end if;
  when 'outbox' then
    if debezium and not restoring then
      refusal := format('Debezium carries this outbox, and would send event %L before its deliver_at: set a timer instead', new.event_id);
    end if;
  when 'outbox_pause' then
    if debezium then
      refusal := 'Debezium carries this outbox, and knows no pause: pause the connector or the consumer instead';
    end if;
  when 'ledger_control' then
    if debezium and not restoring then
      refusal := 'Debezium carries this outbox, and would send the restored events: restore with a newer program';
    end if;
  when 'outbox_discard' then
    if debezium or new.position <= c.carried_until then
      refusal := format('event %L cannot be discarded, because Debezium has it and may have sent it: wait for its receipt', new.event_id);
    end if;
  when 'outbox_parked' then
    if new.state <> 'discarded' then
      refusal := format('Debezium carries this outbox, so no relay tries event %L again: use "millrace reconcile repair"', new.event_id);
    elsif old.state = 'blocked' and new.position <= c.carried_until then
      refusal := format('event %L cannot be discarded, because Debezium had it and may have sent it: let the relay send it', new.event_id);
    elsif not debezium and new.position <= c.carried_until
          and exists (select from pg_replication_slots s where s.slot_name = c.slot and s.confirmed_flush_lsn < c.closed_at) then
      refusal := format('event %L cannot be discarded, because the connector may still send it: '
                        'stop the connector, then run "millrace carrier switch relay"', new.event_id);
    end if;
  end case;
  if refusal is not null then
    raise exception using errcode = 'MR001', message = refusal;
  end if;
  return new;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.obey_carrier() from public;

create trigger obey_carrier before insert on {{schema}}.outbox_relay for each row execute function {{schema}}.obey_carrier();
create trigger obey_carrier before insert on {{schema}}.outbox_pause for each row execute function {{schema}}.obey_carrier();
create trigger obey_carrier before insert on {{schema}}.outbox_discard for each row execute function {{schema}}.obey_carrier();
-- The stage "carrier" marks an event that Debezium has passed without sending it. Such a row exists only under Debezium.
create trigger obey_carrier before update of state on {{schema}}.outbox_parked for each row
  when (new.state <> old.state and (new.state = 'discarded' or old.stage = 'carrier')) execute function {{schema}}.obey_carrier();
-- Every restore from an archive has this statement in its transaction.
create trigger obey_carrier after update of restored_until on {{schema}}.ledger_control
  for each statement execute function {{schema}}.obey_carrier();
-- The switch to Debezium enables this one, so that the writers of a relay do not even pay for its condition.
create trigger obey_carrier after insert on {{schema}}.outbox for each row
  when (new.deliver_at > pg_catalog.clock_timestamp()) execute function {{schema}}.obey_carrier();
alter table {{schema}}.outbox disable trigger obey_carrier;

-- Adds the outbox to the carrier's publication or takes it out, and returns whether it was in. Logical decoding judges each insert by
-- the catalog that its transaction saw. So this opens and closes Debezium's view at an exact point, whenever the connector reads it.
-- It runs with the caller's rights, and only the owner has enough.
-- +goose StatementBegin
create function {{schema}}.publish_outbox(wanted boolean) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
  publication constant text := (select c.publication from {{schema}}.outbox_carrier c);
  was constant boolean := exists (select from pg_publication p join pg_publication_rel r on r.prpubid = p.oid
                                   where p.pubname = publication and r.prrelid = '{{schema}}.outbox'::regclass);
begin
  if wanted <> was then
    execute format('alter publication %I %s table {{schema}}.outbox', publication, case when wanted then 'add' else 'drop' end);
  end if;
  return was;
end
$$;
-- +goose StatementEnd

-- +goose Down
-- +goose StatementBegin
do $$ begin
  if exists (select from {{schema}}.outbox_carrier where carrier = 'debezium') then
    raise exception 'Debezium carries this outbox: run "millrace carrier switch relay" first';
  end if;
end $$;
-- +goose StatementEnd
drop function {{schema}}.obey_carrier(), {{schema}}.publish_outbox(boolean) cascade;
alter table {{schema}}.outbox_relay drop column carrier;
drop table {{schema}}.outbox_carrier;

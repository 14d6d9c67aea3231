-- Adds triggers that record each claim of a shard and each write of receipts, independently of the relay. A claim locks the
-- shard's row against settling writes, so the rows are numbered in lock order. A claim of a shard that still had an owner is a
-- takeover. The time comes from the machine's clock, not from the clock function that relays use.
create or replace function {{schema}}.note_claim() returns trigger language plpgsql security definer as $$
begin
  insert into {{schema}}.settlement (shard, token, claim_version, claim, what)
  values (new.shard, new.claim_id::text, new.claim_version, true, 'claim');
  if old.relay_id is not null then
    insert into {{schema}}.fault (from_at, until_at, what) values (clock_timestamp(), clock_timestamp(), 'takeover of shard ' || new.shard);
  end if;
  return null;
end
$$;
create or replace function {{schema}}.note_receipts() returns trigger language plpgsql security definer as $$
begin
  insert into {{schema}}.settlement (shard, token, claim_version, claim, what)
  values (new.shard, '', new.claim_version, false, cardinality(new.positions) || ' receipts');
  return null;
end
$$;
drop trigger if exists lab_note_claim on {{product}}.outbox_shard;
create trigger lab_note_claim after update on {{product}}.outbox_shard
  for each row when (new.claim_id is not null and new.claim_id is distinct from old.claim_id) execute function {{schema}}.note_claim();
drop trigger if exists lab_note_receipts on {{product}}.outbox_receipt_batch;
create trigger lab_note_receipts after insert on {{product}}.outbox_receipt_batch
  for each row execute function {{schema}}.note_receipts();

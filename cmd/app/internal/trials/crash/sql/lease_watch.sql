-- Adds a table for the lab's pulse, and triggers that record when a relay takes or renews a lease, and when a shard leaves a lease.
-- Each lease has its own relay_id, and all leases of one process have the same name. No parameters, no rows.
create table {{journal}}.pulse (at timestamptz not null default clock_timestamp());
create table {{journal}}.renewal (relay_id uuid not null, name text not null, at timestamptz not null default clock_timestamp());
create table {{journal}}.handover (relay_id uuid not null, at timestamptz not null default clock_timestamp());
create function {{journal}}.note_renewal() returns trigger language plpgsql security definer as $$
begin
  insert into {{journal}}.renewal (relay_id, name) values (new.relay_id, new.name);
  return null;
end
$$;
create function {{journal}}.note_handover() returns trigger language plpgsql security definer as $$
begin
  insert into {{journal}}.handover (relay_id) values (old.relay_id);
  return null;
end
$$;
create trigger lab_note_renewal after insert or update on {{schema}}.outbox_relay for each row execute function {{journal}}.note_renewal();
create trigger lab_note_handover after update on {{schema}}.outbox_shard
  for each row when (old.relay_id is not null and old.relay_id is distinct from new.relay_id) execute function {{journal}}.note_handover()

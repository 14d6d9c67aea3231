-- Takes the cleaner's lease if it is free. A working cleaner has the row locked, so a locked row is skipped. If an older program
-- had the lease last, it is recorded as a cleaner with unknown settings.
-- $1 cleaner_id, $2 name, $3 length of the lease in ms.
-- Rows: when a pass last finished, or none if it was not taken. Indexes: retention_control_pkey, retention_cleaner_pkey.
with free as (
  select name, recorded_name from {{schema}}.retention_control
   where lease_until is null or lease_until <= {{schema}}.clock() or cleaner_id = $1::text::uuid
     for update skip locked
), older as (
  insert into {{schema}}.retention_cleaner (policy, name)
  select '{}', name from free where name <> recorded_name
      on conflict (policy) do update set name = excluded.name, seen_at = excluded.seen_at
)
update {{schema}}.retention_control c
   set cleaner_id = $1::text::uuid, log_cleaner_id = $1::text::uuid, name = $2::text, recorded_name = $2::text,
       lease_until = {{schema}}.clock() + $3::bigint * interval '1 millisecond'
  from free
returning c.succeeded_at

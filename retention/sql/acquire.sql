-- Takes the cleaner's lease if it is free. A working cleaner has the row locked, so a locked row is skipped.
-- Before migration 62, a trigger refuses a cleaner on PostgreSQL alone that does not set log_cleaner_id.
-- $1 cleaner_id, $2 name, $3 length of the lease in ms.
-- Rows: when a pass last finished, or none if it was not taken. Indexes: retention_control_pkey, retention_cleaner_pkey.
with free as (
  select from {{schema}}.retention_control
   where lease_until is null or lease_until <= {{schema}}.clock() or cleaner_id = $1::text::uuid
     for update skip locked
)
update {{schema}}.retention_control c
   set cleaner_id = $1::text::uuid, log_cleaner_id = $1::text::uuid, name = $2::text,
       lease_until = {{schema}}.clock() + $3::bigint * interval '1 millisecond'
  from free
returning c.succeeded_at

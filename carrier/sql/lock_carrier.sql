-- Locks the carrier's row, and makes it if the table was emptied. No parameters, no rows.
insert into {{schema}}.outbox_carrier default values on conflict (one) do update set one = true

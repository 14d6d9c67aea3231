-- Undoes schedules_refuse.sql. No parameters, no rows.
alter table {{schema}}.outbox disable trigger obey_carrier

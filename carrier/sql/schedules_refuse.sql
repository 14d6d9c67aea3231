-- Makes the outbox refuse a deliver_at in the future. No parameters, no rows.
alter table {{schema}}.outbox enable trigger obey_carrier

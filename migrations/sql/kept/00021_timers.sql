-- Keeps waiting timers.

-- +goose Up
insert into {{schema}}.outbox_timer (topic, event_type, key, due_at, event_id, kind, aggregate_type, aggregate_id, event_version,
                                     tenant, partition_key, payload, metadata, created_at)
select topic, event_type, key, due_at, event_id, kind, aggregate_type, aggregate_id, event_version,
       tenant, partition_key, payload, metadata, created_at
  from {{schema}}.kept_21_timer;

-- +goose Down
lock table {{schema}}.outbox_timer;
create table {{schema}}.kept_21_timer as table {{schema}}.outbox_timer;

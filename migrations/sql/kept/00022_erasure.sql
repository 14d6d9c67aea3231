-- Keeps which events are erased.

-- +goose Up
insert into {{schema}}.erased_event select * from {{schema}}.kept_22_erased;

-- +goose Down
lock table {{schema}}.erased_event;
create table {{schema}}.kept_22_erased as table {{schema}}.erased_event;

-- Keeps the pauses of consumers.

-- +goose Up
insert into {{schema}}.inbox_pause select * from {{schema}}.kept_20_pause;

-- +goose Down
lock table {{schema}}.inbox_pause;
create table {{schema}}.kept_20_pause as table {{schema}}.inbox_pause;

-- What Millrace keeps about a call between its rounds.

-- +goose Up
-- The waits that refusals have asked for, counted from the column since.
alter table {{schema}}.inbox_call add column waited interval not null default '0';

-- +goose Down
alter table {{schema}}.inbox_call drop column waited;

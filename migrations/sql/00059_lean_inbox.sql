-- A handler's transaction pays for no CHECK. PostgreSQL parses and plans one again for every statement. Only Millrace writes the inbox,
-- and it checks names and ids first. This migration locks inbox briefly, and reads no row.

-- +goose Up
-- The function inbox_valid stays, because the previous release is not ready without it.
alter table {{schema}}.inbox drop constraint if exists inbox_valid;

-- +goose Down
alter table {{schema}}.inbox add constraint inbox_valid check ({{schema}}.inbox_valid(consumer, event_id, state, due_at, headers)) not valid;

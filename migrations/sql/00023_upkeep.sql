-- What lets several programs share the upkeep of one schema: each cleaner's settings, the floor of a reconciliation, and the pace.
-- This migration locks only small tables.

-- +goose Up

-- One row for each set of settings that a cleaner has run with. A cleaner in a service deletes nothing while another may keep more.
create table {{schema}}.retention_cleaner (
  policy  jsonb primary key,       -- ages, archive and hooks; {} = a cleaner of an older program, whose settings are unknown
  name    text not null,           -- a process that had these settings
  seen_at timestamptz not null default {{schema}}.clock()
);

-- A cleaner that records its settings writes its name here too. So another name in the column name is that of an older program.
alter table {{schema}}.retention_control add column recorded_name text not null default '';

-- Proven rows from before this time may be deleted while the run is in progress; null = none may.
alter table {{schema}}.ledger_run add column floor timestamptz;

-- How far writing and proving had come, for each minute of the last hours in which a cleaner was at work.
create table {{schema}}.retention_pace (
  minute  timestamptz primary key,
  at      timestamptz not null,    -- when written and proven were read
  written bigint not null,         -- the highest position
  proven  bigint not null,         -- the highest position that a finished run had seen
  deleted bigint not null          -- events that were deleted in this minute
);

-- +goose Down
drop table {{schema}}.retention_pace, {{schema}}.retention_cleaner;
alter table {{schema}}.ledger_run drop column floor;
alter table {{schema}}.retention_control drop column recorded_name;

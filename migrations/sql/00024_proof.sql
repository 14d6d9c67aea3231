-- What reconciliations have proven, so that a run reads only what is new or still open. This migration locks no existing table.

-- +goose Up

-- The history that this database continues: cluster, timeline and database. A restart keeps it. A promotion, a recovery to a point in
-- time and a copy change it. Where the server refuses to tell, it changes with every start.
-- +goose StatementBegin
create function {{schema}}.lineage() returns text language plpgsql volatile
security definer set search_path = pg_catalog, pg_temp as $$
begin
  return concat_ws('/', (pg_control_system()).system_identifier, left(pg_walfile_name(pg_current_wal_insert_lsn()), 8),
                   (select oid from pg_database where datname = current_database()));
exception when insufficient_privilege or feature_not_supported or undefined_function or object_not_in_prerequisite_state then
  return {{schema}}.anchor();
end
$$;
-- +goose StatementEnd

-- At most one row. It holds while its run is the newest that is done, and lineage() is the same.
create table {{schema}}.ledger_proof (
  one     boolean primary key default true check (one),
  run_id  uuid not null,
  lineage text not null,
  marks   jsonb not null,                            -- how far the outbox, each partition, consumer and source are proven
  xid     xid8 not null default pg_current_xact_id() -- differs from xmin once a dump has copied the row
);

-- The counts of what is settled, which a run adds to its report without reading the events again.
create table {{schema}}.ledger_tally (
  id             bigint generated always as identity primary key,
  run_id         uuid,                      -- of a run in progress; null = part of the proof
  source         text collate "C" not null, -- '' = events of the outbox
  block          bigint not null,           -- position >> 10; for a source, the minute of the commit
  aggregate_type text collate "C" not null,
  consumer       text collate "C" not null, -- '' = the state is that of the event or operation
  state          text collate "C" not null,
  n              bigint not null,
  published      bigint not null,           -- within the objective's window, when they were read
  late           bigint not null,
  oldest         timestamptz,               -- when they were written; null for a consumer
  newest         timestamptz
) with (autovacuum_vacuum_scale_factor = 0.02);

-- The events that the next run reads again: unsent, unconsumed or flagged.
create table {{schema}}.ledger_exception (
  run_id   uuid not null,
  position bigint not null,
  shard    smallint not null,
  seen     boolean not null, -- its record was found in the topic
  tallied  boolean not null, -- it is only flagged, so the run does not count it again
  primary key (run_id, position, shard)
);

-- The same for the operations of a source.
create table {{schema}}.ledger_operation (
  run_id            uuid not null,
  source            text collate "C" not null,
  id                text collate "C" not null,
  aggregate_type    text collate "C" not null,
  aggregate_id      text collate "C" not null,
  aggregate_version bigint not null,
  committed_at      timestamptz not null,
  primary key (run_id, source, id)
);

-- Versions whose operation failed without an event. They are no gap.
create table {{schema}}.ledger_failure (
  subject      text collate "C" primary key, -- as in a finding of the kind version_gap
  source       text collate "C" not null,
  committed_at timestamptz not null
);

-- +goose Down
drop table {{schema}}.ledger_failure, {{schema}}.ledger_operation, {{schema}}.ledger_exception, {{schema}}.ledger_tally, {{schema}}.ledger_proof;
drop function {{schema}}.lineage();

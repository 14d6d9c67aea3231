-- Readers outside this database, such as the consumers of another service. This migration locks only the tables of reconciliation and
-- retention, and rewrites none.

-- +goose Up

-- Who answers for an outside reader; null = a consumer of this database. An outside reader has no inbox rows here, so the cleaner of an
-- older program keeps all its events.
alter table {{schema}}.retention_consumer add column witness text collate "C";

-- The outside readers whose witness answered throughout the run, as [{consumer, topic}].
alter table {{schema}}.ledger_run add column vouched jsonb;

alter table {{schema}}.ledger_finding add column peer text collate "C";

alter table {{schema}}.ledger_exception
  add column outside         jsonb,            -- the outside readers that have not finished, with their states; null = an older program ran
  add column topic           text collate "C", -- where the record is, if an outside reader has not finished
  add column kafka_partition integer,
  add column kafka_offset    bigint;

-- +goose Down
alter table {{schema}}.ledger_exception drop column outside, drop column topic, drop column kafka_partition, drop column kafka_offset;
alter table {{schema}}.ledger_finding drop column peer;
alter table {{schema}}.ledger_run drop column vouched;
alter table {{schema}}.retention_consumer drop column witness;

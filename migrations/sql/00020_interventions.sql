-- What lets an operator pause a consumer, and stop or cancel a long job. This migration locks no existing table.

-- +goose Up

create table {{schema}}.inbox_pause (
  consumer text collate "C" primary key check (octet_length(consumer) between 1 and 100),
  actor    text not null,
  reason   text not null,
  since    timestamptz not null default {{schema}}.clock()
);

-- One row for each refill or rebuild. The progress that matters is in the inbox.
create table {{schema}}.ledger_refill (
  id          uuid primary key,
  consumer    text collate "C" not null,
  topic       text collate "C" not null,
  request     jsonb not null, -- what another process needs to find the same events
  actor       text not null,
  reason      text not null,
  total       bigint not null,
  done        bigint not null default 0,
  ended       boolean not null default false,
  lease_until timestamptz,    -- of the process that drives it
  created_at  timestamptz not null default {{schema}}.clock()
);

-- An operator's latest order to halt a replay, a repair or a refill.
create table {{schema}}.job_halt (
  job_id uuid primary key,
  cancel boolean not null, -- false = the job may be continued
  actor  text not null,
  reason text not null,
  at     timestamptz not null default {{schema}}.clock()
);

-- +goose Down
drop table {{schema}}.job_halt, {{schema}}.ledger_refill, {{schema}}.inbox_pause;

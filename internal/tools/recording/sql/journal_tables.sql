-- Creates the journal's tables. Changes and balances have unique keys, as in an application. Effects and events have none, so a
-- repetition shows as a second row.
create schema if not exists {{schema}};
create table if not exists {{schema}}.operation (
  id             text not null,
  attempt        integer not null,
  aggregate_type text not null,
  aggregate_id   text not null,
  version        bigint not null,
  event_ids      text[] not null,
  outcome        text not null,
  primary key (id, attempt)
);
create table if not exists {{schema}}.change (operation_id text primary key);
create table if not exists {{schema}}.event (
  n              bigint generated always as identity primary key,
  event_id       text not null,
  operation_id   text not null,
  topic          text not null,
  event_type     text not null,
  aggregate_type text not null,
  aggregate_id   text not null,
  version        bigint not null,
  payload_hash   bytea not null,
  amount         bigint not null,
  deliver_at     timestamptz
);
create table if not exists {{schema}}.effect (
  n              bigint generated always as identity primary key,
  consumer       text not null,
  event_id       text not null,
  aggregate_type text not null,
  aggregate_id   text not null,
  version        bigint not null
);
create table if not exists {{schema}}.balance (
  consumer       text,
  aggregate_type text,
  aggregate_id   text,
  amount         bigint not null,
  primary key (consumer, aggregate_type, aggregate_id)
);
create table if not exists {{schema}}.fault (
  n          bigint generated always as identity primary key,
  from_at    timestamptz not null,
  until_at   timestamptz not null,
  what       text not null
);
create table if not exists {{schema}}.settlement (
  n             bigint generated always as identity primary key,
  shard         integer not null,
  token         text not null,
  claim_version bigint not null,
  claim         boolean not null,
  what          text not null
);

-- What a consumer needs to notice that its database has lost commits, and to read the lost events again.
-- Also the requests to discard pending events.

-- +goose Up

-- The id with which a consumer signs its commits to Kafka. It comes from the time of the first migration, so every backup has the same
-- id, even a backup that is older than this view.
create view {{schema}}.inbox_identity as
select left(encode(sha256(coalesce(extract(epoch from min(tstamp))::text, '')::bytea), 'hex'), 32) as id, min(tstamp) as created_at
  from {{schema}}.schema_version where version_id = 0;

alter table {{schema}}.inbox_offset
  add column began_at bigint check (began_at >= 0), -- where signed commits began; null = only older programs have read the partition
  add column recreated_at timestamptz;              -- when topic_id changed: older inbox rows belong to the deleted topic

-- Offsets that a consumer skipped on purpose, so they need no inbox rows. Ranges may overlap.
create table {{schema}}.inbox_skip (
  consumer        text collate "C" not null,
  topic           text collate "C" not null,
  topic_id        text collate "C" not null, -- as in inbox_offset
  kafka_partition integer not null,
  from_offset     bigint not null,
  to_offset       bigint not null, -- the first offset after the range
  -- start: a start setting. reset: an unsigned commit ahead of the stored offset. earlier: read before commits were signed.
  reason          text collate "C" not null check (reason in ('start', 'reset', 'earlier')),
  at              timestamptz not null default {{schema}}.clock(),
  primary key (consumer, topic, kafka_partition, topic_id, from_offset, to_offset),
  check (from_offset >= 0 and to_offset > from_offset)
);
insert into {{schema}}.inbox_skip (consumer, topic, topic_id, kafka_partition, from_offset, to_offset, reason)
select consumer, topic, topic_id, kafka_partition, 0, next_offset, 'earlier' from {{schema}}.inbox_offset where next_offset > 0;

-- How far retention and purges have deleted inbox rows. A record below that offset could take effect a second time.
create table {{schema}}.inbox_purged (
  consumer        text collate "C" not null,
  topic           text collate "C" not null,
  topic_id        text collate "C" not null, -- as in inbox_offset; '' = the consumer had no stored offset
  kafka_partition integer not null,
  below           bigint not null,
  -- The same for inbox_duplicate. A duplicate lies after the offset in its event's row, and must not look like a skipped record.
  duplicates_below bigint not null default 0,
  primary key (consumer, topic, kafka_partition, topic_id)
);

-- A trigger also sees the cleaners of older programs. A cleaner renews its lease in the deleting transaction, which tells its
-- deletes from all others.
-- +goose StatementBegin
create function {{schema}}.note_purged() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  if exists (select from {{schema}}.retention_control where xmin = pg_current_xact_id()::xid) then
    insert into {{schema}}.inbox_purged as p (consumer, topic, topic_id, kafka_partition, below)
    select g.consumer, g.topic, coalesce(o.topic_id, ''), g.kafka_partition, max(g.kafka_offset) + 1
      from gone g
      left join {{schema}}.inbox_offset o using (consumer, topic, kafka_partition)
     where g.kafka_partition is not null and g.kafka_offset is not null and g.created_at >= coalesce(o.recreated_at, '-infinity')
     group by 1, 2, 3, 4
        on conflict (consumer, topic, kafka_partition, topic_id) do update set below = excluded.below where p.below < excluded.below;
    -- A skip has nothing left to explain once purges have passed it, or its topic was deleted.
    delete from {{schema}}.inbox_skip s
     where (s.consumer, s.topic) in (select consumer, topic from gone)
       and (exists (select from {{schema}}.inbox_purged p
                     where (p.consumer, p.topic, p.kafka_partition, p.topic_id) = (s.consumer, s.topic, s.kafka_partition, s.topic_id)
                       and p.below >= s.to_offset)
            or exists (select from {{schema}}.inbox_offset o
                        where (o.consumer, o.topic, o.kafka_partition) = (s.consumer, s.topic, s.kafka_partition)
                          and o.topic_id <> s.topic_id and o.recreated_at > s.at));
  end if;
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.note_purged() from public;
create trigger note_purged after delete on {{schema}}.inbox referencing old table as gone
  for each statement execute function {{schema}}.note_purged();

-- +goose StatementBegin
create function {{schema}}.note_purged_duplicates() returns trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
begin
  insert into {{schema}}.inbox_purged as p (consumer, topic, topic_id, kafka_partition, below, duplicates_below)
  select g.consumer, g.topic, coalesce(o.topic_id, ''), g.kafka_partition, 0, max(g.kafka_offset) + 1
    from gone g
    left join {{schema}}.inbox_offset o using (consumer, topic, kafka_partition)
   where g.kafka_partition is not null and g.kafka_offset is not null and g.at >= coalesce(o.recreated_at, '-infinity')
   group by 1, 2, 3, 4
      on conflict (consumer, topic, kafka_partition, topic_id) do update set duplicates_below = excluded.duplicates_below
   where p.duplicates_below < excluded.duplicates_below;
  return null;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.note_purged_duplicates() from public;
create trigger note_purged after delete on {{schema}}.inbox_duplicate referencing old table as gone
  for each statement execute function {{schema}}.note_purged_duplicates();

-- Requests of operators to discard an event that has no parked row. The shard's owner carries a request out and deletes it.
create table {{schema}}.outbox_discard (
  shard    smallint not null,
  position bigint not null,
  event_id text collate "C" not null,
  topic    text collate "C" not null,
  primary key (shard, position)
);

-- +goose Down
drop table {{schema}}.outbox_discard;
drop function {{schema}}.note_purged(), {{schema}}.note_purged_duplicates() cascade;
drop table {{schema}}.inbox_purged, {{schema}}.inbox_skip;
alter table {{schema}}.inbox_offset drop column began_at, drop column recreated_at;
drop view {{schema}}.inbox_identity;

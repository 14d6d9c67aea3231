-- Finds the events of an aggregate, and the direct copies of some events. No index leads from an event to its dead letters, so this
-- reads the dead-letter records, the poison messages and the inbox rows that have content.
-- $1 aggregate type and $2 id ('' = none), $3 event_ids, $4 whether to scan the outbox too,
-- $5 the hash of the aggregate or null.
-- Rows: event_id. Indexes: outbox_aggregate_version_key, outbox_timer_aggregate_idx, outbox_pkey, inbox_dead_idx, inbox_key_idx,
-- inbox_closed_idx, audit_event_id_idx, external_effect_aggregate_idx.
with known as materialized (
  select id collate "C" as id from unnest($3::text[]) id
), stored as (
  select event_id, headers, corrected_by from {{schema}}.inbox where state = 'dead'
  union all
  select event_id, headers, corrected_by from {{schema}}.inbox where state in ('parked', 'blocked')
  union all
  select event_id, headers, corrected_by from {{schema}}.inbox where state in ('discarded', 'superseded')
)
select event_id from {{schema}}.outbox where aggregate_type = $1::text and aggregate_id = nullif($2::text, '')
union
select event_id from {{schema}}.outbox_timer where aggregate_type = $1::text and aggregate_id = nullif($2::text, '')
union -- the outcome of a call stays longer than its event
select event_id from {{schema}}.external_effect where aggregate_hash = $5::bytea
union -- a stuck event of another producer has only its note
select event_id from {{schema}}.inbox_stuck where aggregate_hash = $5::bytea or sent_id in (select id from known)
union -- dead-letter records
select event_id from {{schema}}.outbox
 where event_id like {{dead_letter_id}}
   and (metadata ->> 'original_event_id' in (select id from known)
        or metadata ->> 'original_aggregate_id' = nullif($2::text, '') and metadata ->> 'original_aggregate_type' = $1::text)
union -- poison messages, as in package header.
select event_id
  from (select 'dead' union all select id_prefix from {{schema}}.outbox_copy) p(prefix)
 cross join lateral (select event_id, metadata from {{schema}}.outbox where event_id > prefix and event_id < prefix || 'g' offset 0) o
 where metadata ->> 'millrace_copy_prefix' = left(event_id, {{id_prefix_length}})
   and (metadata ->> 'millrace_poisoned_id' in (select id from known)
        or metadata ->> 'aggregate_id' = nullif($2::text, '') and metadata ->> 'aggregate_type' = $1::text)
union -- what consumers have stored, also of other services' events and under derived ids, and its corrections
select id from stored cross join lateral (values (event_id), (corrected_by)) v(id)
 where id is not null
   and (event_id in (select id from known) or headers ->> 'event_id' in (select id from known) or headers ->> 'corrects_event_id' in (select id from known)
        or headers ->> 'aggregate_id' = nullif($2::text, '') and headers ->> 'aggregate_type' = $1::text
        or headers ->> 'millrace_copy_prefix' = left(headers ->> 'event_id', {{id_prefix_length}}) and headers ->> 'millrace_poisoned_id' in (select id from known)
        or headers ->> 'event_id' like {{dead_letter_id}}
           and (headers ->> 'original_event_id' in (select id from known)
                or headers ->> 'original_aggregate_id' = nullif($2::text, '') and headers ->> 'original_aggregate_type' = $1::text))
union -- corrections whose original has left the inbox
select detail ->> 'corrected_by' from {{schema}}.audit
 where (detail ->> 'event_id') collate "C" = any($3::text[]) and action = 'inbox.correct' and detail ->> 'corrected_by' is not null
union -- and the audit too
select c.event_id
  from (select distinct aggregate_type, aggregate_id from {{schema}}.outbox where event_id = any($3::text[]) and $2::text = '') a
 cross join lateral (
       select event_id, metadata from {{schema}}.outbox c where c.aggregate_type = a.aggregate_type and c.aggregate_id = a.aggregate_id offset 0) c
 where c.metadata ->> 'corrects_event_id' in (select id from known)
union -- an event without a version of its own lacks the aggregate's columns, and adopt's copies have another id than their event
select id
  from (select event_id, metadata, case when metadata ->> 'adopted_row' = event_id then metadata ->> 'event_id' end as original
          from {{schema}}.outbox where $4::boolean offset 0) o
 cross join lateral (values (event_id), (original)) v(id)
 where id is not null
   and (original in (select id from known) or metadata ->> 'aggregate_id' = nullif($2::text, '') and metadata ->> 'aggregate_type' = $1::text)

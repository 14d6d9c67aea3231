-- Removes the content of events. The outbox row keeps the payload's hash, in metadata that no program can decode and send.
-- A shard without an owner has no relay that would carry out a discard, so this statement does. The request stays for a relay that is
-- claiming the shard right now.
-- $1 only count, $2 event_ids, $3 all consumers, $4 the metadata keys that stay. Rows: table, and how many rows had content.
-- Indexes: outbox_pkey, outbox_parked_event_id_key, inbox_pkey, external_effect_pkey. Timers and inbox_stuck are read whole.
with event as materialized (
  select event_id from {{schema}}.outbox
   where event_id = any($2::text[]) and jsonb_typeof(metadata -> 'millrace_erased') is distinct from 'object'
), event_blanked as (
  update {{schema}}.outbox o
     set payload = null,
         metadata = jsonb_build_object('millrace_erased', jsonb_build_object('sha256', encode(sha256(o.payload), 'hex')))
                    || (select coalesce(jsonb_object_agg(k, o.metadata -> k), '{}') from unnest($4::text[]) k where jsonb_typeof(o.metadata -> k) = 'string')
   where not $1::boolean and o.event_id = any(array(select event_id from event))
), discarded as (
  insert into {{schema}}.outbox_parked (shard, position, event_id, topic, partition_key, aggregate_type, aggregate_id, state, blocks)
  select o.shard, o.position, o.event_id, o.topic, o.partition_key, o.aggregate_type, o.aggregate_id, 'discarded', false
    from {{schema}}.outbox_discard d
    join {{schema}}.outbox_shard s on s.shard = d.shard and s.relay_id is null
   cross join lateral (select * from {{schema}}.outbox o where o.event_id = d.event_id offset 0) o
   where not $1::boolean and d.event_id = any($2::text[])
     and (select true from {{schema}}.outbox_receipt_batch r
           where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any(r.positions) limit 1) is null
      on conflict do nothing
), parked as materialized (
  select event_id from {{schema}}.outbox_parked
   where event_id = any($2::text[]) and num_nonnulls(first_error, last_error, metadata_override) > 0
), parked_blanked as (
  update {{schema}}.outbox_parked set first_error = null, last_error = null, metadata_override = null
   where not $1::boolean and event_id = any(array(select event_id from parked))
), stored as materialized (
  select consumer, event_id from {{schema}}.inbox
   where consumer = any($3::text[]) and event_id = any($2::text[])
     and (num_nonnulls(payload, first_error, last_error, stack) > 0 or headers - $4::text[] <> '{"millrace_erased": "true"}')
), stored_blanked as (
  update {{schema}}.inbox i
     set payload = null, first_error = null, last_error = null, stack = null,
         headers = '{"millrace_erased": "true"}'
                   || (select coalesce(jsonb_object_agg(k, i.headers -> k), '{}') from unnest($4::text[]) k where jsonb_typeof(i.headers -> k) = 'string')
   where not $1::boolean and i.consumer = any($3::text[]) and i.event_id = any($2::text[])
     and (i.consumer, i.event_id) in (select consumer, event_id from stored)
), outcome_blanked as (
  update {{schema}}.external_effect set outcome = null
   where not $1::boolean and consumer = any($3::text[]) and event_id = any($2::text[]) and outcome is not null
), note_blanked as (
  update {{schema}}.inbox_stuck set last_error = null where not $1::boolean and event_id = any($2::text[]) and last_error is not null
), cancelled as (
  delete from {{schema}}.outbox_timer where not $1::boolean and event_id = any($2::text[]) returning 1
)
select 'outbox', count(*) from event
union all select 'outbox_timer', case when $1::boolean then (select count(*) from {{schema}}.outbox_timer where event_id = any($2::text[]))
                                      else (select count(*) from cancelled) end
union all select 'outbox_parked', count(*) from parked
union all select 'inbox', count(*) from stored
union all select 'inbox_stuck', count(*) from {{schema}}.inbox_stuck where event_id = any($2::text[]) and last_error is not null
union all select 'external_effect', count(*) from {{schema}}.external_effect
           where consumer = any($3::text[]) and event_id = any($2::text[]) and outcome is not null

-- Describes the events with the given ids that meet a filter, the newest first. An event that the outbox lacks is described by the
-- headers that a consumer has stored.
-- $1 to $5 as in filter_outbox.sql, $6 event_ids, $7 most rows.
-- Rows: event_id, topic, type, aggregate, version, time, tenant, key, the record's key, the state of the describing inbox row or '',
-- the state in the outbox or '', consumers, their states, the due time of an unsent event or null.
-- Indexes: outbox_pkey, outbox_receipt_batch_pkey, inbox_age_idx, inbox_pkey.
with known as materialized (
  select distinct consumer from {{schema}}.inbox_topic
), found as (
  select e.* from (select distinct unnest($6::text[])) wanted (id)
   cross join lateral (
         select event_id, topic, event_type, coalesce(aggregate_type || '/' || aggregate_id, '') as aggregate,
                coalesce(aggregate_version, 0) as version, created_at, tenant, convert_to(partition_key, 'UTF8') as key,
                null::bytea as record_key, '' as inbox_state, {{outbox_filter}} as matches, deliver_at
           from {{schema}}.outbox where event_id = wanted.id
          union all
        (select i.event_id, i.topic, coalesce(i.headers ->> 'event_type', i.headers ->> 'name', ''),
                concat_ws('/', i.headers ->> 'aggregate_type', i.headers ->> 'aggregate_id'),
                case when i.headers ->> 'aggregate_version' ~ '^[0-9]{1,18}$' then (i.headers ->> 'aggregate_version')::bigint else 0 end,
                i.created_at, i.headers ->> 'tenant', convert_to(i.headers ->> 'partition_key', 'UTF8'), i.record_key, i.state, {{inbox_filter}}, null
           from known k cross join lateral (select * from {{schema}}.inbox where consumer = k.consumer and event_id = wanted.id limit 1) i
          order by i.headers is null, i.headers -> 'millrace_poisoned' is not null, i.consumer limit 1)
          limit 1) e
   where matches
   order by created_at desc, event_id
   limit $7::bigint
)
select f.event_id, f.topic, f.event_type, f.aggregate, f.version, f.created_at, coalesce(f.tenant, ''), f.key, f.record_key, f.inbox_state,
       s.state, c.consumers, c.states, case when f.deliver_at is not null and s.state not in ('sent', 'discarded') then least(f.deliver_at, '9999-01-01') end
  from found f
 cross join lateral (select coalesce((select state from {{schema}}.outbox_status where event_id = f.event_id), '') as state offset 0) s
 cross join lateral (
       select array_agg(k.consumer order by k.consumer) as consumers, array_agg(r.state order by k.consumer) as states
         from known k
        cross join lateral (
              select case when {{skipped}} then 'skipped' else state end as state
                from {{schema}}.inbox i where consumer = k.consumer and event_id = f.event_id limit 1) r) c
 order by f.created_at desc, f.event_id

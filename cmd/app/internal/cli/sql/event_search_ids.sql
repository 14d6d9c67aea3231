-- Describes the events with the given ids that also meet the other conditions, the newest first. An event that only an inbox knows
-- is described by that inbox's row.
-- $1 to $5 as in event_search.sql, $6 event_ids, $7 whether there may be more, $8 most rows. Rows: as in event_search.sql.
-- Indexes: outbox_pkey, outbox_receipt_batch_pkey, inbox_pkey.
with known as materialized (
  select distinct consumer from {{schema}}.inbox_topic
), found as (
  select e.* from unnest($6::text[]) wanted (id)
   cross join lateral (
         select o.event_id, o.topic, o.event_type, coalesce(o.aggregate_type || '/' || o.aggregate_id, '') as aggregate,
                coalesce(o.aggregate_version, 0) as version, o.created_at, o.metadata @> $5::jsonb or {{all_metadata}} @> $5 as matches,
                null as state, o.tenant, convert_to(o.partition_key, 'UTF8') as key
           from {{schema}}.outbox o where o.event_id = wanted.id
          union all
         select i.event_id, i.topic, coalesce(i.headers ->> 'event_type', ''), '', 0, i.created_at,
                coalesce(i.headers, '{}') @> case when i.record_key = convert_to($5 ->> 'partition_key', 'UTF8') then $5 - 'partition_key' else $5 end,
                i.state, i.headers ->> 'tenant', null -- an inbox row's key is content
           from known k cross join lateral (select * from {{schema}}.inbox where consumer = k.consumer and event_id = wanted.id limit 1) i
          limit 1) e
   where ($1::text = '' or topic = $1) and ($2::text = '' or event_type = $2)
     and created_at >= $3::timestamptz and created_at < $4::timestamptz and ($5 = '{}' or matches)
   order by created_at desc, event_id
   limit $8::bigint
)
select more, f.event_id, f.topic, f.event_type, f.aggregate, f.version, f.created_at,
       coalesce(f.state, (select replace(state, 'claimed', 'pending') from {{schema}}.outbox_status s where s.event_id = f.event_id)),
       coalesce(f.tenant, ''), f.key, null::timestamptz
  from (values ($7::boolean)) cut (more)
  left join found f on true
 order by f.created_at desc, f.event_id

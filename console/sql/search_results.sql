-- Describes the events that outbox or inbox know: dead letters first, then the newest.
-- $1 event_ids, $2 whether to keep their order instead.
-- Rows: event_id, topic, type, aggregate, version, time, state in the outbox or '', consumers, their states, tenant, key.
-- Indexes: outbox_pkey, outbox_receipt_batch_pkey, inbox_age_idx, inbox_pkey.
with known as materialized (select distinct consumer from {{schema}}.inbox_topic)
select e.id, coalesce(o.topic, i.topic), coalesce(o.event_type, ''), coalesce(o.aggregate_type || '/' || o.aggregate_id, ''),
       coalesce(o.aggregate_version, 0), coalesce(o.created_at, i.at), coalesce(o.state, ''), i.consumers, i.states,
       coalesce(w.tenant, ''), coalesce(w.partition_key, '')
  from (select id, min(n) as n from unnest($1::text[]) with ordinality u(id, n) group by id) e
  left join lateral (select * from {{schema}}.outbox_status where event_id = e.id limit 1) o on true
  left join lateral (select tenant, partition_key from {{schema}}.outbox where event_id = e.id limit 1) w on true
 cross join lateral (
       select min(topic) as topic, min(created_at) as at,
              array_agg(k.consumer order by k.consumer) as consumers, array_agg(state order by k.consumer) as states
         from known k
        cross join lateral (
              select topic, created_at, case when {{skipped}} then 'skipped' else state end as state
                from {{schema}}.inbox i where consumer = k.consumer and event_id = e.id limit 1) r) i
 where coalesce(o.topic, i.topic) is not null
 order by case when $2::boolean then e.n end, ('dead' = any(i.states)) is not true, 6 desc, 1

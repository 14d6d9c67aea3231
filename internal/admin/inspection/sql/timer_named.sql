-- Finds timers of any age by their key or their aggregate. $1 key, $2 aggregate as ID or TYPE/ID ('' matches none), $3 most timers.
-- Rows: id. Indexes: outbox_timer_pkey and outbox_timer_aggregate_idx, two probes for each type.
with recursive event_kind(topic, event_type) as (
  (select topic, event_type from {{schema}}.outbox_timer where $1::text <> '' order by topic, event_type limit 1)
  union all
  select n.* from event_kind k
   cross join lateral (
         select topic, event_type from {{schema}}.outbox_timer t
          where (t.topic, t.event_type) > (k.topic, k.event_type) order by topic, event_type limit 1) n
), aggregate_kind(name) as (
  (select aggregate_type from {{schema}}.outbox_timer where $2::text <> '' and aggregate_type is not null order by aggregate_type limit 1)
  union all
  select n.* from aggregate_kind k
   cross join lateral (select aggregate_type from {{schema}}.outbox_timer where aggregate_type > k.name order by aggregate_type limit 1) n
)
select t.id from event_kind k
 cross join lateral (select id from {{schema}}.outbox_timer where topic = k.topic and event_type = k.event_type and key = $1 offset 0) t
 union
select t.id from aggregate_kind k
 cross join unnest(array[$2, case when starts_with($2, k.name || '/') then substr($2, length(k.name) + 2) end]) wanted (id)
 cross join lateral (
       select id from {{schema}}.outbox_timer where aggregate_type = k.name and aggregate_id = wanted.id
        order by aggregate_type, aggregate_id, due_at limit $3::integer) t
 limit $3

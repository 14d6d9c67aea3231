-- Measures the parked and blocked events of each consumer and topic. It counts the first $1 of them. For the ages, it also reads the
-- parked events that are due first and last, because the oldest event of a key is its parked one. So no backlog raises the cost.
-- $1 most rows. Rows: the fields of Wait, with nanoseconds. Indexes: inbox_key_idx, inbox_due_idx, with the settings of by_index.
with recursive pair(consumer, topic) as (
  (select consumer, topic from {{schema}}.inbox where state in ('parked', 'blocked') order by consumer, topic, key_hash, sequence limit 1)
  union all
  select n.* from pair p cross join lateral (
         select consumer, topic from {{schema}}.inbox
          where state in ('parked', 'blocked') and (consumer, topic) > (p.consumer, p.topic)
          order by consumer, topic, key_hash, sequence limit 1) n
), event as (
  select p.consumer, i.* from pair p cross join lateral (
         select topic, state as counted, due_at, event_id, deaths, record_time, created_at, updated_at from {{schema}}.inbox
          where consumer = p.consumer and topic = p.topic and state in ('parked', 'blocked')
          order by key_hash, sequence limit $1::integer) i
  union all
  select p.consumer, i.* from (select distinct consumer from pair) p cross join lateral (
         (select topic, null::text, due_at, event_id, deaths, record_time, created_at, updated_at from {{schema}}.inbox
           where consumer = p.consumer and state = 'parked' order by due_at limit $1::integer / 2)
         union all
         (select topic, null, due_at, event_id, deaths, record_time, created_at, updated_at from {{schema}}.inbox
           where consumer = p.consumer and state = 'parked' order by due_at desc limit $1::integer / 2)) i
), measured as (
  select consumer, topic, count(*) filter (where counted = 'parked') as parked, count(*) filter (where counted = 'blocked') as blocked,
         min(coalesce({{replayed_at}}, least(record_time, created_at))) as since, min(due_at) as due_at
    from event i group by consumer, topic
)
select consumer, topic, parked, blocked,
       (least(greatest(extract(epoch from now - since), 0), 9e9) * 1e9)::bigint, (least(greatest(extract(epoch from now - least(due_at, now)), 0), 9e9) * 1e9)::bigint,
       consumer in (select consumer from {{schema}}.inbox_pause)
  from measured, {{schema}}.clock() now

-- Lists the topics whose newest events no consumer reads, except those of dead letters. A forgotten consumer still counts for the
-- events that were sent before. $1 the suffix of dead-letter topics. Rows: topic, events in its log, whether the newest are poison
-- messages. Indexes: outbox_log_pkey, outbox_pkey.
with recursive topics(topic) as (
  (select topic from {{schema}}.outbox_log order by topic limit 1)
  union all
  select (select l.topic from {{schema}}.outbox_log l where l.topic > t.topic order by l.topic limit 1) from topics t where t.topic is not null
), consumers as materialized (
  select topic, gone, waived_until from {{schema}}.inbox_consumer
)
select t.topic, n.next - (select l.first from {{schema}}.outbox_log l where l.topic = t.topic order by l.first limit 1), e.poison is true
  from topics t
 cross join lateral (select l.first + l.events as next, l.at, l.event_ids[1] as event_id
                       from {{schema}}.outbox_log l where l.topic = t.topic order by l.first desc limit 1) n
  left join lateral (select {{poison}} as poison from {{schema}}.outbox o where o.event_id = n.event_id offset 0) e on true
 where n.event_id <> '' -- retention empties the ids of a topic without events
   and not exists (select from consumers c where c.topic = t.topic and (not c.gone or c.waived_until >= n.at))
   and (e.poison or right(t.topic, length($1::text)) <> $1::text and n.event_id not like {{dead_letter_id}})
 order by 1

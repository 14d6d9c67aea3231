-- Finds where each topic of the log ends. No parameters. One row: a JSON object of numbers by topic.
-- Index: outbox_log_pkey, one probe a topic.
with recursive newest as (
  (select topic, first + events as next from {{schema}}.outbox_log order by topic desc, first desc limit 1)
   union all
  select l.* from newest n
   cross join lateral (select topic, first + events from {{schema}}.outbox_log where topic < n.topic order by topic desc, first desc limit 1) l
)
select coalesce(json_object_agg(topic, next), '{}')::text from newest

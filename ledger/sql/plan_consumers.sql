-- Lists each consumer's topics, including those whose inbox rows were deleted.
-- $1 snapshot.
-- One row: a JSON array of {name, topics}. Index: inbox_age_idx.
select coalesce(json_agg(json_build_object('name', c.consumer, 'topics', c.topics) order by c.consumer), '[]')::text
  from (select i.consumer, json_agg(distinct i.topic) as topics
          from (select t.consumer, t.topic
                  from {{schema}}.inbox_topic t
                 cross join lateral (
                       select from {{schema}}.inbox i
                        where i.consumer = t.consumer and i.topic = t.topic and pg_visible_in_snapshot(i.xid, $1::text::pg_snapshot)
                        order by date_trunc('second', i.updated_at at time zone 'UTC') limit 1) i
                union select consumer, topic from {{schema}}.retention_consumer where witness is null and (forgotten_at is null or returned)) i
         group by i.consumer) c

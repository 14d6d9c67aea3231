-- Lists the consumers that the log's events wait for. $1 the table's topics, empty = all; $2 the topics of its import,
-- $3 whether one of its groups has no consumer.
-- Rows: consumer, topic, cursor, and the first number of the log's row at that cursor. The consumer is '' for that group, and for an
-- imported topic that has never had a consumer, unless an operator has retired the events. Index: outbox_log_pkey.
select consumer, topic, coalesce(c.next, 0),
       coalesce((select max(l.first) from {{schema}}.outbox_log l where l.topic = k.topic and l.first <= c.next), 0)
  from {{schema}}.inbox_consumer k
  left join {{schema}}.inbox_cursor c using (consumer, topic)
 where k.awaited and k.witness is null and (coalesce(cardinality($1::text[]), 0) = 0 or topic = any($1::text[]))
 union all
select '', t.name, 0, 0
  from unnest($2::text[]) t(name)
  left join {{schema}}.retention_topic r on r.topic = t.name
 where ($3::boolean or not exists (select from {{schema}}.inbox_consumer k where k.topic = t.name))
   and (select l.at from {{schema}}.outbox_log l where l.topic = t.name order by l.first desc limit 1) > coalesce(r.retired_at, '-infinity')
 order by 1, 2

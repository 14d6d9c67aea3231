-- Reads a consumer's cursors. $1 consumer, $2 its topics. Rows: topic, cursor (-1 = none), the topic's end. Expected plan: all of the log.
select t.topic, coalesce(c.next, -1), coalesce((select max(l.first + l.events) from {{schema}}.outbox_log l where l.topic = t.topic), 0)
  from unnest($2::text[]) t(topic)
  left join {{schema}}.inbox_cursor c on c.consumer = $1::text and c.topic = t.topic

-- Lists the topics that Kafka needs: those with a consumer, with a sent event that the outbox still has, or with an event to come.
-- It continues unsettled.sql. $1 the ends from broker_ends.sql. Rows: topic. Indexes: outbox_log_pkey, outbox_pkey; timers are read whole.
select topic from {{schema}}.inbox_consumer where awaited and witness is null
 union
select l.topic
  from json_object_keys($1::text::json) e(topic)
 cross join lateral (select * from {{schema}}.outbox_log where topic = e.topic order by first desc limit 1) l
 where exists (select from {{schema}}.outbox o where o.event_id = any(l.event_ids))
   and not exists (select from {{schema}}.retention_topic t where t.topic = l.topic and t.retired_at >= l.at)
 union select topic from unsettled
 union select coalesce(topic_override, topic) from {{schema}}.outbox_parked where state <> 'discarded'
 union select topic from {{schema}}.outbox_timer
 union select topic from {{schema}}.outbox_series
 order by 1

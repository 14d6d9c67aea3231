-- Closes the log, with an audit entry. Each consumer that has a cursor gets the stored offset 0, and no start setting goes past that.
-- $1 a JSON object of kafkaTopic by name, $2 actor, $3 reason, $4 unsent events. No rows. Index: inbox_offset_pkey.
with closed as (
  update {{schema}}.outbox_carrier set broker = 'outside', log_closed_at = {{schema}}.clock()
), begun as (
  insert into {{schema}}.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset)
  select c.consumer, c.topic, generate_series(0, (t.value ->> 'partitions')::integer - 1), t.value ->> 'id', 0
    from {{schema}}.inbox_cursor c
    join json_each($1::text::json) t on t.key = c.topic
      on conflict do nothing
)
insert into {{schema}}.audit (actor, action, subject, reason, detail)
values ($2::text, 'broker.switch', 'kafka', $3::text, jsonb_build_object('from', 'postgres', 'to', 'kafka', 'unsent', $4::bigint))

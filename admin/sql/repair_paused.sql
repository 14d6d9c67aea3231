-- Whether operators have paused a topic or an aggregate, and the time.
-- $1 topic, $2 aggregate type, $3 aggregate id ('' = none). One row. Indexes: outbox_pause_topic_key, outbox_pause_aggregate_key.
select exists (select from {{schema}}.outbox_pause where topic = $1::text)
    or exists (select from {{schema}}.outbox_pause where topic is null and aggregate_type = $2::text and aggregate_id = $3::text),
       {{schema}}.clock()

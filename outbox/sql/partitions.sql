-- Returns a topic's confirmed number of partitions. The first relay that sends to the topic confirms the current number.
-- $1 topic, $2 its current partitions. One row, or none if another relay has just been first. Index: outbox_topic_pkey.
with first as (
  insert into {{schema}}.outbox_topic (topic, partitions) values ($1::text, $2::integer) on conflict do nothing returning partitions
)
select partitions from first union all select {{partitions}} from {{schema}}.outbox_topic where topic = $1::text

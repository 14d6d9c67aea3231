-- Confirms a topic's number of partitions. $1 topic, $2 partitions. Rows affected: 1, or 0 when it is confirmed already or nothing was ever
-- sent to the topic. The mark of an exception stays. Index: outbox_topic_pkey.
update {{schema}}.outbox_topic set partitions = partitions - {{partitions}} + $2::integer, confirmed_at = {{schema}}.clock()
 where topic = $1::text and {{partitions}} <> $2::integer

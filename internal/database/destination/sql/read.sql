-- Reads where the outbox's events go. $1 the partitioner of a new outbox, which an emptied outbox_kafka has too.
-- One row: partitioner, whether it is assumed, cluster or '', and the exceptions as a JSON object by topic. The tables are read whole.
select coalesce(k.partitioner, $1::text), coalesce(k.assumed, true), coalesce(k.cluster_id, ''), e.exceptions
  from (select coalesce(json_object_agg(topic, partitioner), '{}')::text as exceptions
          from {{schema}}.outbox_topic where partitioner is not null) e
  left join {{schema}}.outbox_kafka k on true

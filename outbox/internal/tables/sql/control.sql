-- Reads the pauses, the confirmed numbers of partitions and the control version, which every change by an operator raises.
-- One row: version, paused topics, types and ids of paused aggregates, topics and their partitions. The tables are read whole.
select c.version,
       array(select topic from {{schema}}.outbox_pause where topic is not null order by topic),
       array(select aggregate_type from {{schema}}.outbox_pause where topic is null order by aggregate_type, aggregate_id),
       array(select aggregate_id from {{schema}}.outbox_pause where topic is null order by aggregate_type, aggregate_id),
       array(select topic from {{schema}}.outbox_topic order by topic),
       array(select {{partitions}} from {{schema}}.outbox_topic order by topic)
  from {{schema}}.outbox_control c

-- Lists the topics that a carrier has sent to, and those of the newest 100 events of each shard. No parameters. Rows: topic.
-- Index: outbox_shard_position_key.
select topic from {{schema}}.outbox_topic
 union
select o.topic
  from {{schema}}.outbox_shard s
 cross join lateral (select e.topic from {{schema}}.outbox e where e.shard = s.shard order by e.position desc limit 100) o
 order by 1

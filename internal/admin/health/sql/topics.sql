-- Lists the topics of the newest 100 events of each shard, and of all parked or held events. The topic has no index, so a topic with
-- only older events is not found. No parameters. Rows: topic. Index: outbox_shard_position_key. Also reads outbox_parked and
-- outbox_lane.
select o.topic
  from {{schema}}.outbox_shard s
 cross join lateral (select e.topic from {{schema}}.outbox e where e.shard = s.shard order by e.position desc limit 100) o
 union
select coalesce(topic_override, topic) from {{schema}}.outbox_parked where state <> 'discarded'
 union
select topic from {{schema}}.outbox_lane
 order by 1

-- Finds an event, and says whether commits wait for a standby. $1 event_id. At most one row. Index: outbox_pkey.
select position, shard, topic, created_at, {{has_standby}}
  from {{schema}}.outbox
 where event_id = $1

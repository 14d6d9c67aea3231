-- Quarantines the unsettled events of some topics that a snapshot sees. They block nothing, because their followers have arrived. It
-- continues unsettled.sql. $1 relay_id, $2 snapshot, $3 topics, $4 the error's text. Rows affected: one for each event.
, held as materialized (
  select from {{schema}}.outbox_relay where relay_id = $1::text::uuid for key share
)
insert into {{schema}}.outbox_parked (shard, position, event_id, topic, partition_key, aggregate_type, aggregate_id, state, blocks, attempts,
                                      stage, error_class, first_error, last_error)
select o.shard, o.position, o.event_id, o.topic, o.partition_key, o.aggregate_type, o.aggregate_id, 'quarantined', false, 1,
       'carrier', 'never_arrived', $4::text, $4::text
  from unsettled u
 cross join lateral (select * from {{schema}}.outbox o where o.shard = u.shard and o.position = u.position offset 0) o
 where exists (table held) and u.topic = any($3::text[]) and pg_visible_in_snapshot(u.xid, $2::text::pg_snapshot)
 order by o.position

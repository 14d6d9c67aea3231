-- Deletes the unsettled events and inserts the same rows again, in the order of their positions. Nothing changes for a reader of the
-- table, but Debezium sees the inserts. It continues unsettled.sql. No parameters. Rows affected: one for each event.
, taken as (
  delete from {{schema}}.outbox o
   where o.ctid = any(array(select (select e.ctid from {{schema}}.outbox e where e.shard = u.shard and e.position = u.position) from unsettled u))
  returning o.*
)
insert into {{schema}}.outbox (position, event_id, topic, kind, aggregate_type, aggregate_id, aggregate_version, event_type, event_version,
                               tenant, partition_key, payload, metadata, deliver_at, created_at, xid)
overriding system value
select position, event_id, topic, kind, aggregate_type, aggregate_id, aggregate_version, event_type, event_version,
       tenant, partition_key, payload, metadata, deliver_at, created_at, xid
  from taken
 order by position

-- Lists the registered relays, live ones first. No parameters.
-- Rows: relay_id, name, remaining lease in milliseconds, whether it is live, shards owned, start time.
select r.relay_id, r.name, (extract(epoch from r.lease_until - {{schema}}.clock()) * 1000)::bigint,
       r.lease_until > {{schema}}.clock() as live, (select count(*) from {{schema}}.outbox_shard s where s.relay_id = r.relay_id), r.started_at
  from {{schema}}.outbox_relay r
 order by live desc, r.name, r.started_at, r.relay_id

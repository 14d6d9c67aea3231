-- Reads unfinished work: unsent events, parked or blocked deliveries, shards with an expired lease, and sessions that are idle in
-- a transaction for at least a minute. $1 topics, $2 consumers.
-- Rows: subject, detail, and of a delivery consumer and event_id. Expected plan: all of the tables.
select event_id, 'the relay has it as ' || state, '', ''
  from {{schema}}.outbox_status where topic = any($1::text[]) and state not in ('sent', 'quarantined', 'discarded')
union all
select consumer || '/' || event_id, 'the consumer has it as ' || state, consumer, event_id
  from {{schema}}.inbox where consumer = any($2::text[]) and state in ('parked', 'blocked')
union all
select 'shard ' || s.shard, 'the lease of its owner is over', '', ''
  from {{schema}}.outbox_shard s join {{schema}}.outbox_relay r on r.relay_id = s.relay_id
 where r.lease_until < {{schema}}.clock()
union all
select 'session ' || pid, 'idle in transaction', '', ''
  from pg_stat_activity
 where datname = current_database() and state like 'idle in transaction%' and state_change < clock_timestamp() - interval '1 minute'

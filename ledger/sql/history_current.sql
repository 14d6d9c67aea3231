-- Lists the current findings of some kinds.
-- $1 kinds, $2 a run whose own findings are left out, or null. Rows: as in findings.sql. Index: ledger_history_current_key.
select id, kind, subject, coalesce(event_id, ''), coalesce(operation_id, ''), coalesce(source, ''), coalesce(consumer, ''), coalesce(aggregate_type, ''),
       coalesce(aggregate_id, ''), coalesce(aggregate_version, 0), coalesce(topic, ''), kafka_partition, kafka_offset, shard, position, committed_at, detail, state, found_at,
       coalesce(peer, '')
  from {{schema}}.ledger_current c
 where kind = any($1::text[])
   -- The subquery hides the run's id. Statistics that lack it would make the planner choose any index.
   and not exists (select from {{schema}}.ledger_finding f where f.run_id = (select $2::uuid) and f.kind = c.kind and f.subject = c.subject)
 order by id

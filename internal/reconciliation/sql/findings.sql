-- A page of findings of a run.
-- $1 run_id, $2 kind ('' = all), $3 state ('' = all), $4 whether those that are part of another are left out, $5 id behind which it begins, $6 rows.
-- Rows: the fields of ledger.Finding, in the order of id. Index: ledger_finding_pkey.
select id, kind, subject, coalesce(event_id, ''), coalesce(operation_id, ''), coalesce(source, ''), coalesce(consumer, ''), coalesce(aggregate_type, ''),
       coalesce(aggregate_id, ''), coalesce(aggregate_version, 0), coalesce(topic, ''), kafka_partition, kafka_offset, shard, position, committed_at, detail, state, found_at,
       coalesce(peer, '')
  from {{schema}}.ledger_listing
 where run_id = $1::uuid and id > $5::bigint and $2::text in ('', kind) and $3::text in ('', state) and not ($4::boolean and state = 'part')
 order by id
 limit $6::integer

-- Stores what a page adds to the next proof. It counts only once the run is done.
-- $1 run_id, $2 source ('' = the outbox). As JSON arrays or null: $3 tallies, $4 exceptions, $5 operations that are exceptions.
-- No rows. Index: primary keys.
with tallies as (
  insert into {{schema}}.ledger_tally (run_id, source, block, aggregate_type, consumer, state, n, published, late, oldest, newest)
  select $1::uuid, $2::text, block, coalesce(aggregate_type, ''), coalesce(consumer, ''), state, n, coalesce(published, 0), coalesce(late, 0), oldest, newest
    from json_populate_recordset(null::{{schema}}.ledger_tally, nullif($3::text, 'null')::json)
), events as (
  insert into {{schema}}.ledger_exception (run_id, position, shard, seen, tallied, outside, topic, kafka_partition, kafka_offset)
  select $1::uuid, position, shard, seen, false, coalesce(outside, '{}'), topic, kafka_partition, kafka_offset
    from json_populate_recordset(null::{{schema}}.ledger_exception, nullif($4::text, 'null')::json)
)
insert into {{schema}}.ledger_operation (run_id, source, id, aggregate_type, aggregate_id, aggregate_version, committed_at)
select $1::uuid, $2::text, id, aggregate_type, aggregate_id, aggregate_version, committed_at
  from json_populate_recordset(null::{{schema}}.ledger_operation, nullif($5::text, 'null')::json)
    on conflict do nothing

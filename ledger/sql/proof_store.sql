-- Makes a run the proof. What it has flagged joins its exceptions: the places of its findings, and the event above each gap.
-- $1 run_id, $2 marks as JSON. No rows. Indexes: primary keys, outbox_aggregate_version_key.
with old_events as (
  delete from {{schema}}.ledger_exception where run_id <> $1::uuid
), old_operations as (
  delete from {{schema}}.ledger_operation where run_id <> $1::uuid
), flagged as (
  insert into {{schema}}.ledger_exception (run_id, position, shard, seen, tallied)
  select $1::uuid, position, shard, true, true
    from (select position, shard from {{schema}}.ledger_finding where run_id = $1::uuid and position is not null and shard is not null
           union
          select o.position, o.shard
            from {{schema}}.ledger_finding f
           cross join lateral (
                 select o.position, o.shard from {{schema}}.outbox o
                  where o.aggregate_type = f.aggregate_type and o.aggregate_id = f.aggregate_id and o.aggregate_version > f.aggregate_version
                  order by o.aggregate_version limit 1) o
           where f.run_id = $1::uuid and f.kind = 'version_gap') places
      on conflict do nothing
)
insert into {{schema}}.ledger_proof (run_id, lineage, marks) values ($1::uuid, {{schema}}.lineage(), $2::jsonb)
    on conflict (one) do update set run_id = excluded.run_id, lineage = excluded.lineage, marks = excluded.marks, xid = excluded.xid

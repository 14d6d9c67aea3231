-- Reads the events of a page of operations; classify.sql and operation_counts.sql follow. The statement starts after the operations
-- were read, so an event that it does not see was not committed with its operation.
-- $1 to $12: see classifyArguments in run_plan.go. Of the operations $13 aggregate types, $14 aggregate ids, $15 versions. Indexes:
-- outbox_aggregate_version_key, and of each event those of event.sql.
with s as materialized (select $1::text::pg_snapshot as snapshot, $11::text::pg_snapshot as proven), op as materialized (
  select * from unnest($13::text[], $14::text[], $15::bigint[]) with ordinality o(aggregate_type, aggregate_id, aggregate_version, i)
), found as materialized (
  select row_number() over () as n, op.i, o.*
    from op
   cross join lateral (
         select o.shard, o.position, o.event_id, o.topic, o.aggregate_type, o.aggregate_id, o.aggregate_version, o.created_at, o.deliver_at, o.xid
           from {{schema}}.outbox o
          where o.aggregate_type = op.aggregate_type and o.aggregate_id = op.aggregate_id and o.aggregate_version = op.aggregate_version offset 0) o
), e as materialized (
  select found.* from found, s where pg_visible_in_snapshot(found.xid, s.snapshot)

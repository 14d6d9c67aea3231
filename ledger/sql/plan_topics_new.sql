-- As plan_topics.sql, for the events that a proof has not seen, and its exceptions.
-- $1 the proof's run_id, $2 the topics it knows. Positions that have new events: $3 firsts, $4 ends.
-- One row: a JSON array. Indexes: outbox_shard_position_key, outbox_receipt_batch_pkey, ledger_exception_pkey.
with ranges as materialized (
  select s.shard, g.first, g.next from unnest($3::bigint[], $4::bigint[]) g(first, next), {{schema}}.outbox_shard s
), buckets as (
  select shard, first >> 10 as first, (next - 1) >> 10 as last from ranges
   union
  select shard, position >> 10, position >> 10 from {{schema}}.ledger_exception where run_id = $1::uuid
)
select coalesce(json_agg(t.topic order by t.topic), '[]')::text
  from (select o.topic from ranges g cross join lateral (
               select o.topic from {{schema}}.outbox o where o.shard = g.shard and o.position >= g.first and o.position < g.next offset 0) o
         union select b.topic from buckets k cross join lateral (
               select b.topic from {{schema}}.outbox_receipt_batch b
                where b.shard = k.shard and b.bucket between k.first and k.last and b.topic is not null offset 0) b
         union select unnest($2::text[])
         union select topic from {{schema}}.ledger_resend where topic is not null
         union select topic from {{schema}}.outbox_cleaned) t

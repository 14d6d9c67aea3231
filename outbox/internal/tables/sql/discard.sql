-- Carries out requests to discard events, under the owner's tokens, and deletes the requests. An event with a receipt stays sent.
-- A row that was parked since the request changes as by an operator.
-- $1 shards, $2 claim_ids, $3 claim_versions: the tokens; $4 anchor; of the events $5 shards and $6 positions.
-- Rows: the shards this owner still holds.
-- Indexes: outbox_shard_pkey, outbox_discard_pkey, outbox_shard_position_key, outbox_receipt_batch_pkey, outbox_parked_pkey.
with mine as materialized (
  select s.shard
    from {{schema}}.outbox_shard s
    join unnest($1::smallint[], $2::text[]::uuid[], $3::bigint[]) t(shard, claim_id, claim_version)
      on s.shard = t.shard and s.claim_id = t.claim_id and s.claim_version = t.claim_version
   where (select {{schema}}.anchor()) = $4::text
   order by s.shard
     for key share of s
), asked as (
  delete from {{schema}}.outbox_discard d
   using unnest($5::smallint[], $6::bigint[]) u(shard, position), mine
   where d.shard = u.shard and d.position = u.position and mine.shard = u.shard
  returning d.shard, d.position, d.event_id
), written as (
  insert into {{schema}}.outbox_parked as p (shard, position, event_id, topic, partition_key, aggregate_type, aggregate_id, state, blocks)
  select o.shard, o.position, o.event_id, o.topic, o.partition_key, o.aggregate_type, o.aggregate_id, 'discarded', false
    from asked a
   cross join lateral (
         select o.* from {{schema}}.outbox o where o.shard = a.shard and o.position = a.position and o.event_id = a.event_id offset 0) o
   where (select true from {{schema}}.outbox_receipt_batch r
           where r.shard = a.shard and r.bucket = a.position >> 10 and a.position = any(r.positions) limit 1) is null
      on conflict (shard, position) do update
     set state = 'discarded', blocks = false, due_at = null, revision = p.revision + 1, updated_at = {{schema}}.clock()
)
select shard from mine

-- Writes a receipt for the first record of each event that has none, and deletes the event's parked row. It ignores the records of other
-- producers. Only the holder of the lease writes, one statement at a time, and a takeover waits for the lock on its row.
-- $1 relay_id. Of the records $2 event_ids, $3 topics, $4 partitions, $5 offsets. One row: whether the lease is held.
-- Indexes: outbox_relay_pkey, outbox_pkey, outbox_parked_pkey, outbox_receipt_batch_pkey, each one probe a record.
with held as materialized (
  select from {{schema}}.outbox_relay where relay_id = $1::text::uuid for key share
), arrived as materialized (
  select distinct on (o.shard, o.position) o.shard, o.position, u.partition, u."offset", nullif(u.topic, o.topic) as topic, p.state is not null as parked
    from unnest($2::text[], $3::text[], $4::integer[], $5::bigint[]) with ordinality u(event_id, topic, partition, "offset", n)
   cross join lateral (select o.shard, o.position, o.topic from {{schema}}.outbox o where o.event_id = u.event_id offset 0) o
    left join lateral (select p.state, p.topic_override from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = o.position offset 0) p on true
   where exists (table held) and u.topic in (o.topic, p.topic_override) and p.state is distinct from 'discarded'
     and (select true from {{schema}}.outbox_receipt_batch r
           where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any(r.positions) limit 1) is null
   order by o.shard, o.position, u.n
), written as (
  insert into {{schema}}.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, topic, claim_version)
  select a.shard, a.position >> 10, array_agg(a.position), array_agg(a.partition), array_agg(a."offset"), array_agg(1), a.topic,
         (select s.claim_version from {{schema}}.outbox_shard s where s.shard = a.shard)
    from arrived a
   group by a.shard, a.position >> 10, a.topic
), found as (
  delete from {{schema}}.outbox_parked p using arrived a where a.parked and p.shard = a.shard and p.position = a.position
)
select exists (table held)

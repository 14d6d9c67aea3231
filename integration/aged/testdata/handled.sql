-- Lets a consumer handle the events of a topic that it lacks, up to a position. The mailer calls for one type, and skips the other.
-- $1 consumer, $2 topic, $3 position.
with event as materialized (
  select o.event_id, o.topic, o.event_type, o.created_at + interval '15 ms' as at, o.xid, sha256(o.payload) as hash,
         nullif(r.partition, -1) as partition, nullif(r."offset", -1) as "offset", $1::text = 'mailer' and o.event_type <> 'closed' as skipped
    from millrace.outbox o
    join (select unnest(positions) as position, unnest(kafka_partitions) as partition, unnest(kafka_offsets) as "offset" from millrace.outbox_receipt_batch) r using (position)
   where o.topic = $2::text and o.position <= $3::bigint
   order by o.position
), called as (
  insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, outcome, begun_at, done_at)
  select $1::text, event_id, 'mail', md5(event_id), 'done', '"accepted"', at, at from event where $1::text = 'mailer' and not skipped
)
insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash, attempts, created_at, updated_at, xid, unrouted_type, skip)
select $1::text, event_id, 'done', topic, partition, "offset", hash, 1, at, at, xid, case when skipped then event_type end, case when skipped then 'open' end
  from event
    on conflict do nothing

-- Marks a topic's events as handled: inserts an inbox row for each receipt and sets the projection's versions. It skips the
-- events that must stay unread.
-- $1 consumer, $2 topic. No rows. Reads the outbox and its receipts whole.
with taken as (
  insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash)
  select $1::text, o.event_id, 'done', o.topic, r.kafka_partition, r.kafka_offset, sha256(o.payload)
    from millrace.outbox o
    join millrace.outbox_receipt r on r.shard = o.shard and r.position = o.position
   where o.topic = $2::text and o.aggregate_id is not null
      on conflict do nothing
  returning event_id
)
insert into projection (id, version)
select o.aggregate_id, max(o.aggregate_version) from taken join millrace.outbox o using (event_id) group by o.aggregate_id
    on conflict (id) do update set version = greatest(projection.version, excluded.version)

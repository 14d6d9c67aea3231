-- Fills the last 24 hours with EVENTS sent events. The consumer "billing" has handled nine of ten, and the tenth is dead.
insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, event_type, partition_key, payload, metadata, created_at)
select 'e' || lpad(n::text, 8, '0'), 'orders', 'order', lpad(n::text, 8, '0'), 1, 'order.placed', 'key-' || n, convert_to('{"note":"' || repeat('x', 100) || '"}', 'UTF8'),
       jsonb_build_object('traceparent', '00-' || md5(n::text) || '-00f067aa0ba902b7-01'), now() - interval '24 hours' * (1 - n::float8 / EVENTS)
  from generate_series(1, EVENTS) n;
insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, sent_at)
select shard, position >> 10, array_agg(position), array_agg(0), array_agg(position), array_agg(1), 1, max(created_at)
  from millrace.outbox group by 1, 2;
insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, created_at, updated_at, record_key, payload, headers, error_class, first_error, last_error, fingerprint)
select 'billing', event_id, coalesce(d.state, 'done'), topic, '', created_at, created_at, d.key, d.payload, d.metadata, d.class, d.error, d.error, d.fingerprint
  from millrace.outbox o
  left join lateral (select 'dead' as state, convert_to(partition_key, 'UTF8') as key, o.payload, o.metadata, 'permanent' as class,
                            'no such customer: ' || position as error, 'f' || position % 70 as fingerprint where position % 10 = 0) d on true;
update millrace.outbox_shard set frontier_position = EVENTS, frontier_snapshot = pg_current_snapshot();

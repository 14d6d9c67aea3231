-- Sends all events on PostgreSQL. Each has its own row of receipts and of the log, as at a low rate.
select millrace.require_broker('postgres');
insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, sent_at, xid)
select shard, position >> 10, array[position], '{-1}', '{-1}', '{1}', 1, created_at + interval '8 ms', xid from millrace.outbox order by position;
insert into millrace.outbox_log (topic, first, events, bytes, event_ids, at, written_until)
select topic, (position - 1) / 2, 1, 500, array[event_id], created_at + interval '5 ms', created_at from millrace.outbox order by position;
update millrace.outbox_shard s
   set anchor = millrace.anchor(), frontier_snapshot = pg_current_snapshot(),
       frontier_position = (select coalesce(max(position), 0) from millrace.outbox where shard = s.shard);

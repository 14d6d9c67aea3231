-- Says where the events of a repair were sent. Parameters: see repair_pick.sql, which comes first.
-- Rows: topic, event_id, partition, offset, the earliest time at which a consumer can have had it, in microseconds, whether it may
-- have come back from an archive, and whether it was first sent before the time $4.
-- Indexes, of each event: outbox_shard_position_key, outbox_receipt_batch_pkey.
select p.topic, p.event_id, r.partition, r."offset", floor(extract(epoch from greatest(o.created_at, 'epoch')) * 1000000)::bigint,
       o.created_at < (select restored_until from {{schema}}.ledger_control) is true, coalesce(r.sent_at, o.created_at) < $4::timestamptz
  from picked p
 cross join lateral (select o.created_at from {{schema}}.outbox o where o.shard = p.shard and o.position = p.position offset 0) o
  left join lateral {{first_receipt}} r on true
 where not p.left_out and o.created_at < 'infinity'

-- Returns the highest position and the rate of receipts. Each shard is read backwards to its first receipt before the window, so the
-- cost follows the rate and not the size of the table. It misses receipts far below that one, such as those of a resumed topic.
-- $1 window in seconds. One row: position, events sent a second. Indexes: outbox_shard_position_key, outbox_receipt_batch_pkey.
with recent as materialized (select {{schema}}.clock() - make_interval(secs => $1::float8) as since)
select coalesce(max((select max(o.position) from {{schema}}.outbox o where o.shard = s.shard)), 0),
       coalesce(sum(sent.events), 0)::float8 / $1::float8
  from {{schema}}.outbox_shard s
 cross join recent
 cross join lateral (
       select sum(cardinality(r.positions)) as events
         from {{schema}}.outbox_receipt_batch r
        where r.shard = s.shard and r.sent_at > recent.since
          and r.bucket >= coalesce((select b.bucket from {{schema}}.outbox_receipt_batch b
                                     where b.shard = s.shard and b.sent_at <= recent.since
                                     order by b.bucket desc limit 1), 0)) sent

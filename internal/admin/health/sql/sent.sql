-- Counts the events sent in the last minute. No index leads from a time to a receipt, so it reads each shard from its highest bucket
-- down to the first one with an older receipt, and at most 1,000 rows. A topic that catches up writes its receipts below those. Ids
-- grow with time, so a gap in them shows that the count is incomplete.
-- $1 the time, $2 seconds over which the pace is measured. One row: events, whether that is complete, the latest time of sending or
-- null, events within $2, seconds since the first of those. Index: outbox_receipt_batch_pkey.
with receipt as materialized (
  select r.*, date_part('epoch', $1::timestamptz - r.sent_at) as age
    from {{schema}}.outbox_shard s
    left join lateral (
         select bucket
           from (select bucket, sent_at from {{schema}}.outbox_receipt_batch b where b.shard = s.shard order by bucket desc, id desc limit 1000) b
          where sent_at <= $1::timestamptz - interval '1 minute' limit 1) lowest on true
   cross join lateral (
         select shard, id, sent_at, cardinality(positions) as n from {{schema}}.outbox_receipt_batch b
          where b.shard = s.shard and b.bucket >= coalesce(lowest.bucket, 0) order by bucket desc, id desc limit 1000) r
), older as materialized (
  select coalesce(max(id) filter (where age >= 60), min(id) - 1) as id from receipt
)
select coalesce(sum(n) filter (where age < 60), 0),
       coalesce(count(*) filter (where id > (select id from older)) = max(id) - (select id from older), true)
         and not exists (select from receipt group by shard having count(*) filter (where age < 60) = 1000)
         and not exists (select from {{schema}}.outbox_lane where not held),
       max(sent_at),
       coalesce(sum(n) filter (where age < $2::float8), 0), coalesce(max(age) filter (where age < $2), 0)
  from receipt

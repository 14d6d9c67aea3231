-- Counts the events sent in the last minute. No index leads from a time to a receipt, so it reads the 2,000 highest receipt rows of
-- each shard. Ids grow with time: the count is complete if those rows reach back a minute and lack no id since then. A topic that
-- catches up can write its receipts below them all.
-- $1 the time, $2 seconds over which the pace is measured. One row: events, whether that is complete, the latest time of sending or
-- null, events within $2, seconds since the first of those. Index: outbox_receipt_batch_pkey.
with receipt as materialized (
  select r.*, date_part('epoch', $1::timestamptz - r.sent_at) as age
    from {{schema}}.outbox_shard s
   cross join lateral (
         select shard, id, sent_at, cardinality(positions) as n from {{schema}}.outbox_receipt_batch b
          where b.shard = s.shard order by bucket desc, id desc limit 2000) r
), older as materialized (
  select max(id) as id from receipt where age >= 60
)
select coalesce(sum(n) filter (where age < 60), 0),
       not exists (select from receipt group by shard having count(*) = 2000)
         or coalesce(count(*) filter (where id > (select id from older)) = max(id) - (select id from older), false)
            and not exists (select from {{schema}}.outbox_lane where not held),
       max(sent_at),
       coalesce(sum(n) filter (where age < $2::float8), 0), coalesce(max(age) filter (where age < $2), 0)
  from receipt

-- Estimates the events sent in the last minute from the 30 highest receipt rows of each shard. If all 30 are younger than a minute,
-- their time span gives the rate.
-- $1 the time. One row: events, the latest time of sending or null. Index: outbox_receipt_batch_pkey.
select coalesce(sum(r.events), 0)::bigint, max(r.latest)
  from {{schema}}.outbox_shard s
 cross join lateral (
       select max(sent_at) as latest,
              sum(n) filter (where sent_at > $1::timestamptz - interval '1 minute')
                * case when count(*) = 30 then greatest(1, 60 / greatest(date_part('epoch', $1 - min(sent_at)), 0.1)) else 1 end as events
         from (select sent_at, cardinality(positions) as n from {{schema}}.outbox_receipt_batch b
                where b.shard = s.shard order by bucket desc, id desc limit 30) b) r

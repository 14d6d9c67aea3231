-- As page_events.sql, for receipts. A page has whole buckets of 1,024 positions.
-- $1 its first position, $2 the position at which it ends at the latest, $3 receipts.
-- One row: JSON {shards, next}. Index: outbox_receipt_batch_pkey.
with shards as materialized (
  select shard, $3::bigint / 8 / count(*) over () as share from {{schema}}.outbox_shard
), ahead as (
  select min((select b.bucket from {{schema}}.outbox_receipt_batch b
               where b.shard = s.shard and b.bucket between $1::bigint >> 10 and ($2::bigint - 1) >> 10 order by b.bucket limit 1)) as first,
         min((select b.bucket from {{schema}}.outbox_receipt_batch b
               where b.shard = s.shard and b.bucket between $1::bigint >> 10 and ($2::bigint - 1) >> 10 order by b.bucket offset s.share limit 1)) as crowded
    from shards s
)
select json_build_object('shards', (select count(*) from shards),
                         'next', case when crowded is not null then least(greatest(first + 1 + ($3::bigint >> 10), crowded) << 10, $2::bigint)
                                      else $2::bigint end)::text
  from ahead

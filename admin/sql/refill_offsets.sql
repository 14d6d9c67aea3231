-- Finds the places of the events, of any topic, that a page of receipts puts at some offsets. The first page adds the resent events.
-- $1 shard, bucket and id after which the page starts; $2 rows; $3 partitions, $4 first and $5 last offsets.
-- One row: JSON {last, places}; last is null after the last page. Index: outbox_receipt_batch_pkey.
with page as materialized (
  select shard, bucket, id, positions, kafka_partitions, kafka_offsets from {{schema}}.outbox_receipt_batch
   where (shard, bucket, id) > (($1::bigint[])[1]::smallint, ($1::bigint[])[2], ($1::bigint[])[3])
   order by shard, bucket, id
   limit $2::integer
), sent as (
  select shard, unnest(positions) as position, unnest(kafka_partitions) as partition, unnest(kafka_offsets) as "offset" from page
   union all
  select shard, position, kafka_partition, kafka_offset from {{schema}}.ledger_resend where ($1::bigint[])[1] < 0 and result = 'sent'
)
select json_build_object(
         'last', (select array[shard, bucket, id] from page order by shard desc, bucket desc, id desc limit 1),
         'places', (select json_agg(json_build_object('shard', s.shard, 'position', s.position))
                      from sent s
                      join unnest($3::integer[], $4::bigint[], $5::bigint[]) c(partition, first, last)
                        on c.partition = s.partition and s."offset" between c.first and c.last))::text

-- The events of a repair with what became of them, in their order.
-- $1 repair_id, $2 n behind which it begins, $3 rows. Index: ledger_resend_pkey.
select n, event_id, shard, position, coalesce(topic, ''), kafka_partition, kafka_offset, coalesce(result, 'waiting'), coalesce(detail, '')
  from {{schema}}.ledger_resend
 where repair_id = $1::uuid and n > $2::bigint
 order by n
 limit $3::integer

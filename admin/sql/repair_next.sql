-- Lists the events that a repair sends next.
-- $1 repair_id, $2 the last one read, $3 rows. Rows: n, event_id, shard, position. Index: ledger_resend_pkey.
select n, event_id, shard, position from {{schema}}.ledger_resend
 where repair_id = $1::uuid and n > $2::bigint and result is null
 order by n
 limit $3::integer

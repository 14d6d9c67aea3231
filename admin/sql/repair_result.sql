-- Records the result of a repair's event, with a receipt if it was sent. The share lock makes a takeover wait for this transaction
-- and see the result.
-- $1 repair_id, $2 the end of the lease, $3 n, $4 result, $5 detail ('' = none), $6 topic, $7 partition, $8 offset (null unless
-- sent).
-- Rows affected: 1, or 0 if the lease was lost. Index: primary keys.
with held as materialized (
  select id from {{schema}}.ledger_repair where id = $1::uuid and state = 'running' and lease_until = $2::timestamptz for share
)
update {{schema}}.ledger_resend r
   set result = $4::text, detail = nullif($5::text, ''), topic = $6::text, kafka_partition = $7::integer, kafka_offset = $8::bigint,
       sent_at = case when $4::text = 'sent' then {{schema}}.clock() end, xid = case when $4::text = 'sent' then pg_current_xact_id() end
  from held
 where r.repair_id = held.id and r.n = $3::bigint and r.result is null

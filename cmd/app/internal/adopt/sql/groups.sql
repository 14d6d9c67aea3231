-- Lists the consumer groups of a table, in the order in which watermill-sql reads its rows.
-- Rows: the group, its offset, and whether it stands with the foremost. For any other, the offset and transaction id of its next row.
-- That is the foremost group's row if the table has none between them.
with foremost as (
  select last_processed_transaction_id as xid, coalesce(offset_acked, 0) as acked from {{offsets}} order by 1 desc, 2 desc limit 1
)
select g.consumer_group, coalesce(g.offset_acked, 0), (g.last_processed_transaction_id, coalesce(g.offset_acked, 0)) = (f.xid, f.acked),
       coalesce(n."offset", f.acked), coalesce(n.transaction_id, f.xid)::text
  from {{offsets}} g
 cross join foremost f
  left join lateral (
       select m."offset", m.transaction_id from {{table}} m
        where (m.transaction_id, m."offset") > (g.last_processed_transaction_id, coalesce(g.offset_acked, 0))
          and (m.transaction_id, m."offset") <= (f.xid, f.acked)
        order by m.transaction_id, m."offset" limit 1) n on true
 order by g.consumer_group

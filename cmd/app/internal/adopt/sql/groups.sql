-- Lists the consumer groups of a table. Rows: the group, its offset, and whether it has read as far as the foremost group.
-- watermill-sql reads by transaction id first, so the highest offset need not be the foremost.
with foremost as (
  select last_processed_transaction_id as xid, coalesce(offset_acked, 0) as acked from {{offsets}} order by 1 desc, 2 desc limit 1
)
select g.consumer_group, coalesce(g.offset_acked, 0), (g.last_processed_transaction_id, coalesce(g.offset_acked, 0)) = (f.xid, f.acked)
  from {{offsets}} g
 cross join foremost f
 order by g.consumer_group

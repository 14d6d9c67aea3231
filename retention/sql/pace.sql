-- Reads how far writing and proving have come. pace_note.sql and pace_read.sql continue this statement.
-- $1 the period of the rates in ms. Indexes: outbox_shard_position_key, outbox_xid_position_idx, ledger_run_watermark_idx.
with proof as materialized (
  select snapshot, watermark from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1
), shards as materialized (
  select generate_series(0, (select max(shard) from {{schema}}.outbox)) as shard
), unproven as materialized (
  select position, created_at from {{schema}}.outbox
   where xid >= coalesce((select pg_snapshot_xmax(snapshot) from proof), '0')
   order by xid, position
   limit 1
), now as materialized (
  select {{schema}}.clock() as at, written, coalesce((select position - 1 from unproven), written) as proven
    from (select greatest((select max((select max(o.position) from {{schema}}.outbox o where o.shard = s.shard)) from shards s),
                          (select max(written) from {{schema}}.retention_pace), 0) as written) w
), base as materialized (
  -- The rates begin at the last row before the period, or else at the first row.
  select * from {{schema}}.retention_pace
   where minute >= coalesce((select max(p.minute) from {{schema}}.retention_pace p, now where p.at <= now.at - $1::bigint * interval '1 millisecond'),
                            '-infinity')
   order by minute
   limit 1
)

-- Moves each shard's frontier up to its first unsettled event, and says which topics are awaited. It continues unsettled.sql.
-- $1 relay_id. Of the checkpoint: $2 snapshot, $3 WAL position. One row: JSON with the fields of survey.
, held as materialized (
  select from {{schema}}.outbox_relay where relay_id = $1::text::uuid for key share
), moved as (
  update {{schema}}.outbox_shard s
     set frontier_snapshot = now.snapshot, frontier_position = coalesce(u.first - 1, greatest(f.position, c.last)), anchor = now.anchor
    from now, frontier f
    left join (select shard, min(position) as first from unsettled group by shard) u on u.shard = f.shard
    left join (select shard, max(position) as last from candidate group by shard) c on c.shard = f.shard
   where s.shard = f.shard and exists (table held) and exists (table candidate)
)
select json_build_object(
         'held', exists (table held), 'anchor', now.anchor,
         'now', json_build_object('snapshot', now.snapshot::text, 'wal', pg_current_wal_insert_lsn()::text),
         'passed', not exists (select from pg_replication_slots s
                                where s.slot_name = c.slot and s.database = current_database() and s.wal_status is distinct from 'lost'
                                  and (s.confirmed_flush_lsn >= $3::text::pg_lsn) is not true),
         'topics', (select json_agg(t) from (
             select topic, (extract(epoch from {{schema}}.clock() - greatest(min(created_at), c.since)) * 1000)::bigint as age_ms,
                    bool_or(pg_visible_in_snapshot(xid, $2::text::pg_snapshot)) as overdue
               from unsettled group by topic) t))::text
  from now
  left join {{schema}}.outbox_carrier c on true

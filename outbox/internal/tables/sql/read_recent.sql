-- Reads the events that have committed since snapshot S. It has the same result as read.sql if every event visible in S has been
-- read, and costs a fraction: it searches by transaction id once, where read.sql searches each shard.
--
-- $1 snapshot S. For each shard, at index shard + 1: $2 its lane's number or 0, $3 position P. $4 bytes of an event, $5 rows.
--
-- Rows, in any order. One has JSON: snapshot T, anchor, control version, last id of a timer, the claim_version of each shard, and
-- the number of free shards. Each other row is a committed event: a record as in read.sql, or null if the event is not to be sent.
-- If there are $5 of them, more may exist, and the caller must use read.sql.
-- The function read_recent has a copy of this statement, and a test compares the two. read_quick.sql is a short form of it.
-- Indexes: outbox_xid_position_idx, outbox_receipt_batch_pkey, outbox_parked_pkey. read.sql explains the lateral join and its bounds.
select json_build_object(
         'snapshot', pg_current_snapshot()::text, 'anchor', {{schema}}.anchor(), 'version', (select version from {{schema}}.outbox_control),
         'timer', (select pg_sequence_last_value(s) from to_regclass('{{schema}}.outbox_timer_id_seq') s where has_sequence_privilege(s, 'select')),
         'claims', array_agg(claim_version), 'shards', array_agg(shard), 'free', count(*) - count(relay_id))::text,
       null
  from {{schema}}.outbox_shard
union all
(select null, e.record
   from (select pg_snapshot_xmax($1::text::pg_snapshot) as first, pg_snapshot_xmax(pg_current_snapshot()) as last
         union all
         select xip, xip from pg_snapshot_xip($1::text::pg_snapshot) xip) range
  cross join lateral (
        select case when lane = 0 or not pg_visible_in_snapshot(xid, (select pg_current_snapshot())) then null
                    when lane < 0 and (
                         (select true from {{schema}}.outbox_receipt_batch r where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any(r.positions) limit 1)
                         or (select true from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = o.position)) then null
                    when coalesce(octet_length(payload), 0) + pg_column_size(metadata) <= $4::bigint
                    then record_send(row(lane, case when deliver_at is not null and deliver_at > {{schema}}.clock() then ceil(extract(epoch from least(deliver_at, '9999-01-01') - {{schema}}.clock()) * 1000)::bigint end,
                                         {{event}}))
                    else record_send(row(lane, shard, position, 200 + coalesce(octet_length(payload), 0) + pg_column_size(metadata))) end as record
          from (select o.*, coalesce(($2::int[])[shard + 1], 0) * case when position > ($3::bigint[])[shard + 1] then 1 else -1 end as lane
                  from {{schema}}.outbox o
                 where o.xid >= range.first and o.xid <= range.last
                 order by o.xid, o.position
                 limit $5::int) o) e
  limit $5::int)

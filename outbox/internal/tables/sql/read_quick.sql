-- Finds the same transactions as read_recent.sql, but leaves every unusual event to that statement. It is for the relay's own connection.
-- PostgreSQL sets up each subquery and each call again for every run, which costs more than the run itself. So add none lightly.
--
-- $1 snapshot S, $2 the relay's shards, $3 bytes of an event, $4 rows.
--
-- Rows, in any order. One has JSON: snapshot T, anchor, the file of the anchor's table, control version, last id of a timer, and for each
-- shard its number, its claim_version and whether it is free. Each other row is a committed event: null if it is not to be sent, empty if
-- it is large or has a time of delivery, or else a record as in read.sql. In place of a lane, the record has 1 if the transaction that
-- the event names has written its row, or else -1. If there are $4 events, more may exist.
--
-- A restart or a failover ends the database session, so the session remembers the anchor. A restore gives the anchor's table another file.
-- Index: outbox_xid_position_idx. read.sql explains the lateral join and its bounds.
select pg_catalog.format('{"snapshot":"%s","anchor":"%s","file":%s,"version":%s,"timer":%s,"owners":%s}',
         pg_current_snapshot(),
         coalesce(nullif(current_setting('millrace.anchor', true), ''), set_config('millrace.anchor', {{schema}}.anchor(), false)),
         pg_relation_filenode('{{schema}}.incarnation'::regclass),
         coalesce((select version from {{schema}}.outbox_control), 0),
         coalesce(case when has_sequence_privilege('{{schema}}.outbox_timer_id_seq'::regclass::oid, 'select'::text)
                       then pg_sequence_last_value('{{schema}}.outbox_timer_id_seq'::regclass) end, 0),
         pg_catalog.to_json(array(select array[shard, claim_version, case when relay_id is null then 1 else 0 end] from {{schema}}.outbox_shard))),
       null
union all
(select null, e.record
   from (select pg_snapshot_xmax($1::text::pg_snapshot) as first, pg_snapshot_xmax(pg_current_snapshot()) as last
         union all
         select xip, xip from pg_snapshot_xip($1::text::pg_snapshot) xip) range
  cross join lateral (
        select case when shard <> all($2::smallint[]) or not pg_visible_in_snapshot(xid, pg_current_snapshot()) then null
                    when deliver_at is not null or coalesce(octet_length(payload), 0) + pg_column_size(metadata) > $3::bigint then ''::bytea
                    else record_send(row(case when xmin = xid::xid then 1 else -1 end, null::bigint, {{event}})) end as record
          from {{schema}}.outbox
         where xid >= range.first and xid <= range.last
         order by xid, position
         limit $4::int) e
  limit $4::int)

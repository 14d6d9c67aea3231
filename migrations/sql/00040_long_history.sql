-- Two more large tables are vacuumed early, and one function adapts a restored dump to its cluster.

-- +goose Up
alter table {{schema}}.external_effect set (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 5000);
alter table {{schema}}.outbox_log set (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_threshold = 1000);

-- Adapts the transaction ids of a restored dump to this cluster, and returns how many rows it has rewritten. The owner calls it.
--
-- A frontier's snapshot says which events were read, but only while the events have their old ids. So each frontier first moves
-- below its unsettled late events. No event below it is then unsent, and a snapshot of this cluster can replace the old one.
--
-- A row whose id lies in the future gets an id that every snapshot sees, so no relay takes its event for a late one. Each table gets
-- another id, because equal ids mean that one transaction wrote both rows.
-- +goose StatementBegin
create function {{schema}}.renew_transaction_ids() returns bigint language plpgsql
set search_path = pg_catalog, pg_temp set jit = off as $$
declare
  here constant text := {{schema}}.anchor();
  events bigint;
  renewed bigint;
begin
  with moved as materialized (
    -- A row that bears the id of its writer was not copied: its id may have been renewed by hand, and then proves nothing.
    select s.shard, s.frontier_snapshot, s.frontier_position,
           (select o.xmin <> o.xid::xid from {{schema}}.outbox o
             where o.shard = s.shard and o.position <= s.frontier_position order by o.position desc limit 1) is not false as copied
      from {{schema}}.outbox_shard s
     where split_part(s.anchor, '/', 1) <> split_part(here, '/', 1)
        or pg_snapshot_xmax(s.frontier_snapshot) > pg_snapshot_xmax(pg_current_snapshot()) -- this server is an earlier copy of the old one
     order by s.shard
       for update of s
  ), frontier as materialized (
    -- Without that proof the relay reads everything again. If no id changes below, the relay's claim decides, as after pg_upgrade.
    select m.shard, f.topic, f.snapshot::text, case when m.copied then f.position else 0 end as position
      from moved m
     cross join lateral (
           select null, m.frontier_snapshot, m.frontier_position
            union all
           select l.topic, l.frontier_snapshot, l.frontier_position from {{schema}}.outbox_lane l where l.shard = m.shard) f(topic, snapshot, position)
     where m.copied or (select o.xid from {{schema}}.outbox o order by o.xid desc, o.position desc limit 1) >= pg_snapshot_xmin(pg_current_snapshot())
  ), late as materialized (
    select g.snapshot, o.shard, o.topic, min(o.position) as position
      from (select snapshot, max(position) as position from frontier where position > 0 group by snapshot) g
     cross join lateral (
           select o.shard, o.position, o.topic from {{schema}}.outbox o
            where o.xid >= pg_snapshot_xmin(g.snapshot::pg_snapshot) and o.position <= g.position
              and not pg_visible_in_snapshot(o.xid, g.snapshot::pg_snapshot) offset 0) o
     where (select true from {{schema}}.outbox_receipt_batch r
             where r.shard = o.shard and r.bucket = o.position >> 10 and o.position = any(r.positions) limit 1) is null
       and (select true from {{schema}}.outbox_parked p where p.shard = o.shard and p.position = o.position) is null
     group by 1, 2, 3
  ), lowered as materialized (
    select f.shard, f.topic, least(f.position, min(l.position) - 1) as position
      from frontier f left join late l on l.snapshot = f.snapshot and l.shard = f.shard and (f.topic is null or l.topic = f.topic)
     group by f.shard, f.topic, f.position
  ), lanes as (
    update {{schema}}.outbox_lane l set frontier_snapshot = pg_current_snapshot(), frontier_position = f.position
      from lowered f where l.shard = f.shard and l.topic = f.topic
  )
  update {{schema}}.outbox_shard s set frontier_snapshot = pg_current_snapshot(), frontier_position = f.position, anchor = here
    from lowered f where s.shard = f.shard and f.topic is null;

  -- One statement has one snapshot. It sees the id of every row that this cluster has written and that the statement can read.
  with event as (
    -- Unless an update sets a column that a generated one depends on, PostgreSQL 18 keeps over 1 kB of memory for each row.
    update {{schema}}.outbox set xid = '3', partition_key = partition_key
     where not pg_visible_in_snapshot(xid, (select pg_current_snapshot())) returning 1
  ), receipt as (
    -- An event from an archive shares its id with its receipt, and must still do so.
    update {{schema}}.outbox_receipt_batch b
       set xid = case when (select restored_until from {{schema}}.ledger_control) is null then '4'::xid8
                      when b.xid = (select o.xid from {{schema}}.outbox o where o.shard = b.shard and o.position = b.positions[1]) then '3' else '4' end
     where not pg_visible_in_snapshot(xid, (select pg_current_snapshot())) returning 1
  ), handled as (
    update {{schema}}.inbox set xid = '5' where not pg_visible_in_snapshot(xid, (select pg_current_snapshot())) returning 1
  ), parked as (
    update {{schema}}.outbox_parked set xid = '6' where not pg_visible_in_snapshot(xid, (select pg_current_snapshot())) returning 1
  ), resent as (
    update {{schema}}.ledger_resend set xid = '7' where not pg_visible_in_snapshot(xid, (select pg_current_snapshot())) returning 1
  )
  select (select count(*) from event),
         (select count(*) from (table event union all table receipt union all table handled union all table parked union all table resent) r)
    into events, renewed;
  if events > 0 then
    update {{schema}}.ledger_proof set lineage = ''; -- its snapshot now sees events that no run has checked
  end if;
  return renewed;
end
$$;
-- +goose StatementEnd
revoke all on function {{schema}}.renew_transaction_ids() from public;

-- +goose Down
drop function {{schema}}.renew_transaction_ids();
alter table {{schema}}.outbox_log reset (autovacuum_vacuum_scale_factor, autovacuum_vacuum_threshold);
alter table {{schema}}.external_effect reset (autovacuum_vacuum_scale_factor, autovacuum_vacuum_threshold);

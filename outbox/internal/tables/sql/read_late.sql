-- Reads a page of late events, in position order, when read.sql found too many. These events are visible in that read's snapshot
-- T, are not visible in the shard's snapshot S, and have positions up to P.
--
-- Of each lane $1 shard smallint[], $2 position P, $3 group: an index, from 1, into $4 snapshots S text[], $9 the only topic or
-- '', $10 the topics excluded, with commas between; $5 snapshot T, $6 the last position that the pages before have covered, $7 rows
-- and $8 bytes at most, $11 the highest P of each group, $12 positions in a window.
-- Rows: at least one, as in read.sql, but large events come complete. The JSON has the window's end, unless no window can follow.
-- Indexes: outbox_xid_position_idx, outbox_shard_position_key, outbox_receipt_batch_pkey, outbox_parked_pkey.
--
-- Millions of late events can be settled already, so a limit on the result would not limit the work. A page therefore examines one
-- window of positions, which begins at the next late event. Apart from that, each late transaction costs a few probes.
with recursive f as materialized (
  select u.shard, u.position, ($4::text[])[u.g]::pg_snapshot as snapshot, nullif(u.topic, '') as topic, string_to_array(u.excluded, ',') as excluded, u.n::int as lane
    from unnest($1::smallint[], $2::bigint[], $3::int[], $9::text[], $10::text[]) with ordinality u(shard, position, g, topic, excluded, n)
), range as materialized (
  select x.first, x.last, max(s.position) as position
    from (select position, snapshot::pg_snapshot from unnest($4::text[], $11::bigint[]) s(snapshot, position) where position > $6::bigint) s
   cross join lateral (
         select pg_snapshot_xmax(s.snapshot) as first, pg_snapshot_xmax($5::text::pg_snapshot) as last
         union all
         select xip, xip from pg_snapshot_xip(s.snapshot) xip) x
   group by 1, 2
), writer as (
  -- The transactions of each range that have an event up to P, one after the other.
  select (select o.xid from {{schema}}.outbox o where o.xid >= r.first and o.xid <= r.last and o.position <= r.position order by o.xid, o.position limit 1) as xid,
         r.last, r.position
    from range r
   union all
  select (select o.xid from {{schema}}.outbox o where o.xid > w.xid and o.xid <= w.last and o.position <= w.position order by o.xid, o.position limit 1),
         w.last, w.position
    from writer w where w.xid < w.last
), next as materialized (
  select w.xid, n.position
    from (select xid, max(position) as position from writer where pg_visible_in_snapshot(xid, $5::text::pg_snapshot) group by xid) w
   cross join lateral (
         select o.position from {{schema}}.outbox o where o.xid = w.xid and o.position > $6::bigint and o.position <= w.position order by o.position limit 1) n
), win as materialized (
  select min(position) as first, min(position) + $12::int - 1 as last from next
), candidate as materialized (
  select o.shard, o.position
    from win join next on next.position <= win.last
   cross join lateral (
         select o.shard, o.position from {{schema}}.outbox o
          where o.xid = next.xid and o.position >= win.first and o.position <= win.last order by o.position limit $12::int) o
   where o.shard = any($1::smallint[])
), unsettled as materialized (
  -- Each bucket is read once. Looking up every receipt by itself takes three times as long.
  table candidate
  except
  select k.shard, away.position
    from (select distinct shard, position >> 10 as bucket from candidate) k
   cross join lateral (
         select unnest(r.positions) from {{schema}}.outbox_receipt_batch r where r.shard = k.shard and r.bucket = k.bucket
         union all
         select p.position from {{schema}}.outbox_parked p where p.shard = k.shard and p.position >= k.bucket << 10 and p.position < (k.bucket + 1) << 10
         offset 0) away(position)
), page as materialized (
  select o.shard, o.position, o.xid, l.lane
    from (select * from unsettled order by position offset 0) u
   cross join lateral (select o.shard, o.position, o.xid, o.topic from {{schema}}.outbox o where o.shard = u.shard and o.position = u.position offset 0) o
   cross join lateral (
         select f.lane from f
          where f.shard = o.shard and o.position <= f.position and not pg_visible_in_snapshot(o.xid, f.snapshot)
            and case when f.topic is null then o.topic <> all(f.excluded) else o.topic = f.topic end
          limit 1) l
   order by u.position
   limit $7::int
), sized as (
  select q.*, sum(size) over (order by position rows unbounded preceding) as through
    from (select page.lane, o.*, 200 + coalesce(octet_length(o.payload), 0) + pg_column_size(o.metadata) as size
            from page
           cross join lateral (select o.* from {{schema}}.outbox o where o.shard = page.shard and o.position = page.position and o.xid = page.xid offset 0) o) q
)
select case when first is not false then json_build_object(
         'snapshot', pg_current_snapshot()::text, 'anchor', {{schema}}.anchor(), 'version', (select version from {{schema}}.outbox_control),
         'claims', (select json_agg((select s.claim_version from {{schema}}.outbox_shard s where s.shard = f.shard) order by lane) from f),
         'late', (select count(*) from page),
         'searched', (select last from win where last < (select max(position) from f)))::text end,
       record
  from (select) one
  left join (
    select record_send(row(-lane, case when deliver_at > {{schema}}.clock() then ceil(extract(epoch from least(deliver_at, '9999-01-01') - {{schema}}.clock()) * 1000)::bigint end,
                           {{event}})) as record, through = size as first
      from sized where through - size < $8::bigint) p on true

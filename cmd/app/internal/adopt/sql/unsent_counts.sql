-- Follows unsent.sql. One row: events that are due, scheduled and stopped, and the lowest transaction id that an unsent event
-- has or can still get.
select count(*) filter (where not scheduled), count(*) filter (where scheduled), count(*) filter (where stopped),
       least((select xid from unsent order by xid limit 1), pg_snapshot_xmin(pg_current_snapshot()))::text
  from unsent

-- Lists the topics of recent events and of all timers. $1 the result of the previous call, or '0'.
-- One row: the oldest transaction that is still open, and the topics. Index: outbox_xid_position_idx.
select pg_snapshot_xmin(pg_current_snapshot())::text,
       array(select topic from {{schema}}.outbox where xid >= $1::text::xid8 union select topic from {{schema}}.outbox_timer)

-- Lists the blocks below a proof's highest position that have events it has not seen: late commits, and restored events.
-- $1 the proof's snapshot, $2 the position.
-- One row: a JSON array of blocks. Index: outbox_xid_position_idx.
select coalesce(json_agg(block), '[]')::text
  from (select position >> 10 as block from {{schema}}.outbox where xid >= (select pg_snapshot_xmax($1::text::pg_snapshot)) and position < $2::bigint
         union
        select o.position >> 10
          from pg_snapshot_xip($1::text::pg_snapshot) x(xid)
         cross join lateral (select o.position from {{schema}}.outbox o where o.xid = x.xid and o.position < $2::bigint offset 0) o) late

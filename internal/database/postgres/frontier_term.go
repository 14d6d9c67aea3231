package postgres

// frontierHolds is {{frontier_holds}}: the stored frontiers of a shard mean in this cluster what they meant when they were stored. It
// is a condition on a row of outbox_shard with the alias s, and on the database's anchor in now.anchor.
//
// Another cluster qualifies if it continues the old one's transaction ids, as it does after pg_upgrade. Two facts prove that:
//   - Each frontier's row was written by a transaction that its snapshot cannot see. So the snapshot sees no id that this cluster has
//     assigned since, not even one that an operator has put on an old event.
//   - No event below the frontier has an id from the future, which a search for late events would not reach.
//
// The SQL function renew_transaction_ids adapts the frontiers in any other cluster.
const frontierHolds = `(split_part(s.anchor, '/', 1) = split_part(now.anchor, '/', 1) or (
  select bool_and(next + (writer - next % 4294967296 + 6442450944) % 4294967296 - 2147483648 >= pg_snapshot_xmax(snapshot)::text::bigint)
    from (select pg_snapshot_xmax(pg_current_snapshot())::text::bigint as next) ids, -- xmin has only the low 32 bits of an id
         (select s.xmin::text::bigint as writer, s.frontier_snapshot as snapshot
           union all
          select l.xmin::text::bigint, l.frontier_snapshot from {{schema}}.outbox_lane l where l.shard = s.shard) frontiers
) and (select o.xid from {{schema}}.outbox o
        where o.xid >= (select pg_snapshot_xmin(pg_current_snapshot())) and o.position <= s.frontier_position
        order by o.xid, o.position limit 1) is null)`

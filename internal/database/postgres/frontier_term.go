package postgres

// frontierHolds is {{frontier_holds}}: the stored frontiers of a shard mean in this cluster what they meant when they were stored. It
// is a condition on a row of outbox_shard with the alias s, and on the database's anchor in now.anchor.
//
// A frontier holds if this running database has stored it, and its snapshot does not lie in the future. Otherwise the cluster must
// continue the transaction ids of the snapshot, as it does after a restart, a failover or pg_upgrade. Two facts prove that:
//   - Each frontier's row was written by a transaction that its snapshot cannot see. So the snapshot sees no id that this cluster has
//     assigned since, not even one that an operator has put on an old event. The system identifier is no such proof: a clone that
//     follows by logical replication keeps it, and has lower ids.
//   - Under another system identifier, no event below the frontier has an id from the future, which a search for late events would
//     not reach.
//
// The SQL function renew_transaction_ids adapts the frontiers in any other cluster.
const frontierHolds = `((
  select bool_and(s.anchor = now.anchor and next >= unseen or next + (writer - next % 4294967296 + 6442450944) % 4294967296 - 2147483648 >= unseen)
    from (select pg_snapshot_xmax(pg_current_snapshot())::text::bigint as next) ids, -- xmin has only the low 32 bits of an id
         (select s.xmin::text::bigint as writer, pg_snapshot_xmax(s.frontier_snapshot)::text::bigint as unseen
           union all
          select l.xmin::text::bigint, pg_snapshot_xmax(l.frontier_snapshot)::text::bigint from {{schema}}.outbox_lane l where l.shard = s.shard) frontiers
) and (split_part(s.anchor, '/', 1) = split_part(now.anchor, '/', 1) or (
  select o.xid from {{schema}}.outbox o
   where o.xid >= (select pg_snapshot_xmin(pg_current_snapshot())) and o.position <= s.frontier_position
   order by o.xid, o.position limit 1) is null))`

// foreignIDs is {{foreign_ids}}: the newest events, receipts or inbox rows bear transaction ids that this cluster has not assigned yet.
// Indexes: outbox_xid_position_idx, outbox_receipt_batch_pkey, inbox_age_idx.
const foreignIDs = `coalesce(greatest(
  (select xid from {{schema}}.outbox order by xid desc, position desc limit 1),
  (select r.xid
     from {{schema}}.outbox_shard h
    cross join lateral (select b.xid from {{schema}}.outbox_receipt_batch b where b.shard = h.shard order by b.bucket desc, b.id desc limit 1) r
    order by r.xid desc limit 1),
  (select i.xid
     from {{schema}}.inbox_topic t
    cross join lateral (
          select i.xid from {{schema}}.inbox i where i.consumer = t.consumer and i.topic = t.topic
           order by date_trunc('second', i.updated_at at time zone 'UTC') desc limit 1) i
    order by i.xid desc limit 1)) >= pg_snapshot_xmax(pg_current_snapshot()), false)`

// RenewalStep is the remedy for sequences and transaction ids that do not fit the rows after a move. It ends with the statement.
func RenewalStep(schema string) string {
	if schema != "millrace" {
		schema = Quote(schema)
	}
	return "take the step after a move (docs/production/move.md): stop your programs, apply all migrations, and as the tables' owner run: select " +
		schema + ".renew_transaction_ids()"
}

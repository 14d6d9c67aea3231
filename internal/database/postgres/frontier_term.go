package postgres

// This file has the terms that detect a move of the tables to a PostgreSQL cluster with other transaction ids, for example by pg_dump.
// After such a move, the SQL function renew_transaction_ids adapts the stored ids.

// frontierHolds is {{frontier_holds}}: a relay may continue from the stored frontiers of a shard. It is a condition on a row of
// outbox_shard with the alias s. The statement must also provide now.anchor, the result of the SQL function anchor.
//
// A frontier says how far a shard has been read: a position, and a snapshot of the transactions that had ended by then. The snapshot
// is valid only in a cluster that continues the same transaction ids, as after a restart, a failover or pg_upgrade. In a cluster with
// lower ids, new transactions would look as if they had ended long ago, and the relay could skip their events.
const frontierHolds = `(` + snapshotsHold + ` and (` + sameSystem + ` or ` + noFutureEvent + `))`

// snapshotsHold checks the snapshot of the shard's own frontier, and that of each of its lanes. It compares three transaction ids:
//   - unseen: the snapshot sees no transaction with this id or a higher one.
//   - next: the same bound for a snapshot that is taken now.
//   - writer: the transaction that has last written the frontier's row in this cluster.
//
// A snapshot holds in either of two cases:
//   - This running database has stored it, as the equal anchors show, and it does not lie in the future: next >= unseen.
//   - It cannot see the writer of its own row: writer >= unseen. Then it sees no id that this cluster has assigned since, not even one
//     that an operator has put on an old event.
//
// An equal system identifier would not be enough. A clone that follows by logical replication keeps the identifier, but has lower ids.
const snapshotsHold = `(
  select bool_and(s.anchor = now.anchor and next >= unseen or ` + fullWriterID + ` >= unseen)
    from (select pg_snapshot_xmax(pg_current_snapshot())::text::bigint as next) ids, -- xmin has only the low 32 bits of an id
         (select s.xmin::text::bigint as writer, pg_snapshot_xmax(s.frontier_snapshot)::text::bigint as unseen
           union all
          select l.xmin::text::bigint, pg_snapshot_xmax(l.frontier_snapshot)::text::bigint from {{schema}}.outbox_lane l where l.shard = s.shard) frontiers
)`

// fullWriterID extends writer to 64 bits. A snapshot has full ids, but a row's xmin has only the low 32 bits. The result is the id with
// those bits that is nearest to next:
//
//	next + (writer - next % 2^32 + 2^32 + 2^31) % 2^32 - 2^31
//
// writer - next % 2^32 is the distance between the low bits. Adding 2^32 makes it positive, because PostgreSQL's % keeps a negative sign.
// Adding 2^31 before the % and subtracting it afterwards brings the distance between -2^31 and 2^31. So 6442450944 is 2^32 + 2^31.
//
// For example, if next is 2^32 + 5 and writer is 2^32 - 3, the distance is -8.
const fullWriterID = `next + (writer - next % 4294967296 + 6442450944) % 4294967296 - 2147483648`

// sameSystem holds if the frontier was stored under this cluster's system identifier, which is the first part of an anchor.
const sameSystem = `split_part(s.anchor, '/', 1) = split_part(now.anchor, '/', 1)`

// noFutureEvent holds if no event up to the frontier's position has the id of a running or future transaction. An event that was copied
// from another cluster can have such an id, and the relay's search for late events would not reach it.
const noFutureEvent = `(
  select o.xid from {{schema}}.outbox o
   where o.xid >= (select pg_snapshot_xmin(pg_current_snapshot())) and o.position <= s.frontier_position
   order by o.xid, o.position limit 1) is null`

// foreignIDs is {{foreign_ids}}: some rows have transaction ids that this cluster has not assigned yet, so they come from another cluster.
// It looks only at the event with the highest id, the newest receipts of each shard, and the newest inbox row of each consumer and topic.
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

// RenewalStep returns the advice for an operator whose sequences or transaction ids do not fit the rows after a move. The text ends with
// the SQL statement to run, so put it at the end of a message.
func RenewalStep(schema string) string {
	if schema != "millrace" {
		schema = Quote(schema)
	}
	return "take the step after a move (docs/production/move.md): stop your programs, apply all migrations, and as the tables' owner run: select " +
		schema + ".renew_transaction_ids()"
}

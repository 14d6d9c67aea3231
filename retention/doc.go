// Package retention deletes old events with their receipts, inbox rows and related records.
//
// A service with the upkeep of package pipeline needs only [Config]. To run a cleaner yourself, you need [NewCleaner] and
// [Cleaner.Run].
//
//	cleaner, err := retention.NewCleaner(db, retention.Config{Archive: "/var/lib/millrace/archive"}, logger)
//	...
//	cleaner.Run(ctx)
//
// An event is deleted once a reconciliation has found it in its topic, every consumer has finished it, and it is old enough.
// Unsettled, unreconciled and unconsumed events stay at any age. One cleaner works at a time, in short transactions. It
// stops when replicas fall behind or other transactions wait for locks. It can archive events first, and [Restore] brings them
// back.
//
// If PostgreSQL is the broker, a cleaner notices that, and cleans the log too. On a broker such as NATS, reconcile with
// ledger.Config.OtherBroker, or set [Config.OtherBroker].
//
// The package works behind a transaction-mode pooler, with lib/pq and pgx.
package retention

// Only a pass of this package deletes events, inbox rows and other history because of their age. Each pass meets the same three checks:
//
//  1. pass.respectOthers compares its settings with those of the recorded cleaners. It leaves the rows that another cleaner keeps, as
//     Yield (a service) or YieldUnset (a command) asks. With neither, its own settings count.
//  2. pass.batch opens every deleting transaction. It renews the lease, fails if another process has taken over, and checks the floor of
//     a running reconciliation.
//  3. The deleting statement judges each row again: outbox_verdict.sql in internal/retentionrule for events, inbox.sql for
//     inbox rows, log.sql for the log.
//
// Other statements delete an event or an inbox row, but lose no history. Firing a timer, "carrier switch", "adopt" and a refill of skipped
// or handled events put the event elsewhere in the same transaction. "adopt", a withdrawn refill and a batch delete only rows that they
// have added. A cancelled timer has not become an event.
//
// Each path that hands an event to a consumer again asks package offsets whether the event's inbox row may have been deleted. If it may:
//
//   - A refill or rebuild, from outbox or archive, adds nothing and returns ErrPurged (admin/internal/refill/guard.go). The way around
//     that is another consumer name.
//   - A repair leaves the event out, unless the operator names it. It asks for each consumer and peer of the topic.
//     admin/internal/refill/window.go decides for rows that may go soon, and for unknown services.
//   - After a restore, for a group without commits, and for a commit past the end, offsets.State.Start starts after the purge mark. It
//     logs an error if no mark has the topic's id. A reset of the group overrides that.
//   - State.Start obeys a reset of the group, and logs an error.
//
// The other paths need no guard. A retry, a replay and a refill of skipped or handled events start from a row that exists. A correction
// is another event. A relay or Debezium repeats only an event without a receipt, whose rows retention keeps. An archive is restored with
// its receipts.

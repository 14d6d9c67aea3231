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

// Package ledger checks that every committed operation is accounted for, and reports each exception as a finding. Writers keep
// running during the check.
//
// A service with the upkeep of package pipeline needs at most [Config]. To run a check yourself, you need [New], [Ledger.Run] and
// [Report]. [SQLSource] and [Target] add your own tables to it.
//
//	l, err := ledger.New(db, ledger.Config{Connection: kafka.Connection{Brokers: brokers}}, logger)
//	report, err := l.Run(ctx)
//	if err == nil && !report.Balanced { ... report.Anomalies ... }
//
// A run takes one snapshot of the database, its watermark, and then reads the topics' end offsets. Later commits are neither
// counted nor reported as missing. The run reads the topics, the outbox, the receipts, the inbox and each [Source] and [Target] in
// pages. It commits each page's findings with its progress, under a lease, so any process can continue a killed run. A run fails if
// its counts differ from an independent count.
//
// Each run that is done stores what it has proven. [Ledger.RunIncremental] and [Schedule] continue from there, so their cost follows
// the new events and not the size of the tables.
//
// If PostgreSQL is the broker, or with Config.OtherBroker, a run reads no topic. It reports each event that a consumer should have
// received by now as "not_received".
//
// The consumers of other services count too, if you name their databases as a [Peer].
//
// docs/production/reconciliation.md says what a run cannot check.
//
// # For operators
//
// [Report] lists the first exceptions, and "millrace reconcile report -o jsonl" all. "millrace reconcile explain" records why one is
// acceptable. Package admin sends missing events again, and gives a consumer the events that it has missed.
package ledger

// The names of the files say whom they serve.
//
// The flow of a reconciliation:
//
//	ledger*, run*     a run from its plan to its report; run.go lists the passes
//	pass*             the comparisons
//	proof*            what earlier runs have checked, and what an incremental run must read
//	source*, target*  the application's own tables
//	outside*          peers, readers and producers of other services
//	schedule*         runs at intervals, and the watch on the oldest waiting event

// The special cases are explained where they are handled:
//
//	a recreated topic                  internal/reconciliation/incarnations, at the root of the module
//	the order of sending               internal/reconciliation/sending
//	findings that outlive a run        run_history.go
//	a compacted topic                  pass_compacted.go
//	another broker than Kafka          run_without_kafka.go
//	peers and readers                  outside_readers.go
//	a consumer without stored offsets  internal/offsets/uncompared, at the root of the module
//
// An old event whose inbox rows may be deleted is in no count. A run still looks for its record, unless the proof covers that or events
// are kept for ever. So retention can delete it after a restart.

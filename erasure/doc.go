// Package erasure removes the content of an aggregate's events, and of all their copies, from Millrace's tables and archives.
//
//	report, err := erasure.Erase(ctx, db, erasure.Request{AggregateType: "customer", AggregateID: "42"},
//		inbox.By{Actor: "privacy-service", Reason: "request 1187"})
//
// An erased event keeps its id, aggregate, type, tenant, key and payload hash, so deduplication, reconciliation and retention
// continue. Nothing sends or handles it again. The broker and your backups still have the content: see [Report.Remains].
//
// Connect as the owner of the tables, or with a role for migrations.Erasure. The package works behind a transaction-mode pooler, with
// lib/pq and pgx.
package erasure

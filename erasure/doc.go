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

// The file testdata/columns.txt says what an erasure does to each column that can hold text, bytes or JSON.
//
// An erasure must not miss a copy that is being stored at the same moment, such as a dead letter or an archived event. So a transaction
// that stores such a copy first calls the SQL function erased. That function reads erased_event under a shared lock, and an erasure takes
// the lock exclusively. So either the caller sees that the event is erased, or the erasure sees the copy.

// Package admin is what an operator does, as Go calls: find events, and change them. The command and the console use the same [Client].
//
// Each method that changes something returns a [Change]. Preview it, read its warnings, and apply it:
//
//	client, err := admin.New(db, admin.Config{}, logger)
//	discard := client.Discard(admintype.Selection{Filter: admintype.Filter{Consumer: "billing", Tenant: "acme"}})
//	preview, err := discard.Preview(ctx)
//	events, err := discard.Apply(ctx, preview.Confirm, inbox.By{Actor: "ann", Reason: "test orders"})
//
// Apply changes exactly the previewed events, or returns [ErrChanged]. [KindOf] says what you can do about any error.
//
// The database role needs the privileges of migrations.Operator. A repair needs those of migrations.Reconcile.
// Package admintype has the filters, requests and rows. A service imports neither package.
package admin

// The files, by subject:
//
//	client, change, errors  what all share
//	read                    lists, single events and traces
//	inbox, correct, replay  a consumer's failed events, and its pause
//	outbox*                 the events that a relay has parked, its pauses, and where it sends
//	refill*, repair*        events that a consumer or a topic lacks
//	ledger                  what refills and repairs share
//	explain                 findings of a reconciliation that you accept
//	job*                    replays, refills and repairs while they run

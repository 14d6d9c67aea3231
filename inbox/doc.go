// Package inbox makes each event take effect once per consumer, and keeps the events that failed. A consumer with NoTransaction
// writes its row after the handler, so it handles each event at least once, and drops duplicates.
//
// A service rarely calls this package, because a pipeline or the middleware does. Its handlers need [ErrInfrastructure] to wait for
// another system, and its settings name [Policy] and [Isolation]. Without a router, use [NewStore] and [Store.Once]:
//
//	store, err := inbox.NewStore(db, inbox.Config{})
//	e := inbox.Event{Consumer: "billing", ID: id, Payload: payload, Delivery: event.Delivery{Topic: "orders"}}
//	outcome, err := store.Once(ctx, e, inbox.Limits{}, func(ctx context.Context, tx *sql.Tx) error {
//		return projection.Apply(ctx, tx, order) // commits together with the row, or not at all
//	})
//
// The table inbox has one row for each consumer and event_id. Every transaction that ends a delivery inserts that row first, even
// for a dead letter. If the row exists already, the delivery is a duplicate and the effect does not run. On a Watermill router,
// middleware.Dedup and middleware.DeadLetter make these calls for you.
//
// Keep your business tables in the database of the inbox. Make any other effect idempotent yourself, keyed by consumer and
// event_id.
//
// # Dead letters without a router
//
// If the effect returns an error, Once rolls back and leaves no row. Call Once again, or give up with [Store.Bury]:
//
//	outcome, err = store.Bury(ctx, e, inbox.Death{Class: inbox.ClassPermanent, LastError: err.Error()}, nil)
//
// [Store.Replay] runs no effect, and Once with the same e still returns Duplicate. Take the replayed event from a [Subscriber] of
// its consumer and topic, and pass its claim to Once:
//
//	mark, _ := inbox.ReplayedFromContext(msg.Context())
//	delivery, _ := event.DeliveryFromContext(msg.Context())
//	e := inbox.Event{Consumer: mark.Consumer, ID: mark.EventID, Replayed: true, Claim: mark.Claim,
//		Payload: msg.Payload, Headers: msg.Metadata, Delivery: delivery}
//	outcome, err := store.Once(msg.Context(), e, inbox.Limits{}, effect) // then ack msg, unless there is an error
//
// # For operators
//
// [Store.Show] reads a dead letter, and [Store.Replay] makes it due again. The consumer's [Subscriber] then emits it to the same
// middleware and handler. Package admin lists, replays, corrects and discards many, as the command and the console do.
package inbox

// This package only declares and documents what users call. The engine, internal/inbox, does the work.
//
// go doc hides the fields of an alias for another package's type. So each struct is declared here again, and converted. The compiler
// checks such a conversion only if the fields have identical types. That is why the small structs inside others, such as Ref, are
// aliases of a struct without a name. convert_internal_test.go checks the conversions that list their fields.

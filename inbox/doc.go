// Package inbox makes each event take effect once per consumer, and keeps the events that failed. A consumer with NoTransaction
// writes its row after the handler, so it handles each event at least once, and drops later copies.
//
// A service rarely calls this package, because a pipeline or the middleware does. Its handlers need [ErrInfrastructure] to wait for
// another system, and its settings name [Policy] and [Isolation]. Without a router, use [NewStore] and [Store.Once]:
//
//	store, err := inbox.NewStore(db, inbox.Config{})
//	outcome, err := store.Once(ctx, event, inbox.Limits{}, func(ctx context.Context, tx *sql.Tx) error {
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
// # For operators
//
// The command and the console use the rest. [Store.Stats], [Store.List] and [Store.Show] read dead letters. [Store.Correct] and
// [Store.Discard] change them.
//
// A replay handles dead letters again. [Store.BeginReplay] freezes a selection, and a [Replayer] releases its events. The consumer's
// [Subscriber] then emits them to the same middleware and handler.
package inbox

// The names of the files say whom they serve.
//
// The flow of an event:
//
//	store*, event*  the Store with its settings and offsets, and the event that it is given
//	once*           the inbox row and its transaction, for one event or a slice
//	batch*          events that share a transaction
//	effect*         the call of the handler: its limits, its queued inserts, and what its failure means
//	park*           parked events, their blocked keys, dead letters, and events without a route
//	subscriber*     delivers parked and replayed events again
//
// The operator:
//
//	operator*       list, correct, discard, replay, refill and pause

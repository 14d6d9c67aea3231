package inboxstore

// A refill copies events into a consumer's inbox, for example because the consumer has missed them. Package ledger finds the
// events. This file stores them as parked or blocked, so that a Subscriber delivers them. refill_transaction.go has the
// steps.
//
// The events of one key can come in several calls and in any order, and must still be handled in order. Three terms serve that:
//
//   - An event's place is its number in the order of the refill. A key's refilled events wait in the order of their places.
//   - A hold keeps the key's first event from becoming due, because a later call may bring an event with an earlier place. The hold
//     expires by itself, so a refill that crashes does not block the key for ever.
//   - A key is complete once the caller has refilled all its events. That ends its hold.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

var (
	//go:embed sql/refill_keys.sql
	refillKeysSQL string
	//go:embed sql/refill.sql
	refillTemplate string
	//go:embed sql/refill_move.sql
	refillMoveSQL string
	//go:embed sql/refill_first.sql
	refillFirstSQL string
	//go:embed sql/refill_release.sql
	refillReleaseSQL string
	//go:embed sql/refill_renew.sql
	refillRenewSQL string
	//go:embed sql/refill_waiting.sql
	refillWaitingSQL string
)

// refill.sql has two forms. Only a refill of handled events names the column handled_before, because another service's inbox may be
// older and lack it.
var (
	refillSQL        = strings.ReplaceAll(refillTemplate, "{{handled_before}}", "")
	refillHandledSQL = strings.ReplaceAll(refillTemplate, "{{handled_before}}", ", handled_before")
)

// unskipSQL deletes the rows of skipped events, so that refill.sql stores these events.
const unskipSQL = `select count(*) from {{schema}}.unskip($1::text, $2::text[])`

// Refill puts an event that its consumer never received into the inbox, and a Subscriber emits it like a parked event. Deliveries
// with the same record key wait behind it. Refilled events of one key are handled in the order of place, even if other events
// arrive between the calls.
//
// The first event of a key waits until hold has passed or you call ReleaseRefilled. That gives you time to refill the key's other
// events.
//
// The outcome is Parked, Blocked, or Duplicate if the event has a row already. See Bury for ctx and errors.
func (s *Store) Refill(ctx context.Context, e inbox.Event, place int64, hold time.Duration) (inbox.Outcome, error) {
	return s.refillOne(ctx, e, place, hold, replaced{})
}

// refillOne refills one event through Settle, which can also store an event that the database's encoding refuses. old says which
// existing row is replaced: that of a skipped or of a handled event. The zero value replaces none.
func (s *Store) refillOne(ctx context.Context, e inbox.Event, place int64, hold time.Duration, old replaced) (inbox.Outcome, error) {
	return s.Settle(ctx, e, "refill", func(tx *sql.Tx, e inbox.Event) (inbox.Outcome, error) {
		r := refilling{
			Store: s, consumer: e.Consumer, topic: e.Delivery.Topic, events: []inbox.Event{e}, places: []int64{place},
			hold: hold, holdKeyless: true, replaced: old,
		}
		err := inbox.ShortTx.Apply(ctx, tx) // Settle's transaction has no time limits yet
		if err == nil {
			err = r.run(ctx, tx)
		}
		switch {
		case err != nil:
			return 0, failure.Infrastructure("refill", err)
		case r.stored[e.ID] == inbox.StateParked:
			return inbox.Parked, nil
		case r.stored[e.ID] == inbox.StateBlocked:
			return inbox.Blocked, nil
		}
		return inbox.Duplicate, nil
	})
}

// RefillAll does what Refill does for many events of a consumer and a topic, in one transaction. places has the place of each event. An
// event without a key is due at once. complete lists the record keys whose events are now all refilled, and RefillAll ends their
// holds. It returns how many events it has added, which leaves out those that had a row.
func (s *Store) RefillAll(ctx context.Context, consumer, topic string, events []inbox.Event, places []int64, hold time.Duration, complete [][]byte) (added int, err error) {
	r := refilling{Store: s, consumer: consumer, topic: topic, events: events, places: places, hold: hold, complete: complete}
	return r.runWithRetries(ctx)
}

// RefillSkipped does what RefillAll does, and also replaces the rows that say that an event was skipped.
func (s *Store) RefillSkipped(ctx context.Context, consumer, topic string, events []inbox.Event, places []int64, hold time.Duration, complete [][]byte) (added int, err error) {
	r := refilling{Store: s, consumer: consumer, topic: topic, events: events, places: places, hold: hold, complete: complete, skipped: true}
	return r.runWithRetries(ctx)
}

// ReleaseRefilled ends the hold that Refill put on a record key, or on all keys if key is nil. A key without a hold is not
// changed.
func (s *Store) ReleaseRefilled(ctx context.Context, consumer, topic string, key []byte) error {
	e := inbox.Event{Delivery: event.Delivery{Key: key}}
	keyHash := postgres.Nullable(e.KeyHash()) // null stands for all keys
	if _, err := postgres.Exec(ctx, s.db, s.SQL(refillReleaseSQL), consumer, topic, keyHash); err != nil {
		return fmt.Errorf("inbox: release: %w", err)
	}
	return nil
}

// HoldRefilled renews the holds that Refill put on a consumer's events of one topic. They end when hold has passed after this
// call.
func (s *Store) HoldRefilled(ctx context.Context, consumer, topic string, hold time.Duration) error {
	if _, err := postgres.Exec(ctx, s.db, s.SQL(refillRenewSQL), consumer, topic, hold.Milliseconds()); err != nil {
		return fmt.Errorf("inbox: hold: %w", err)
	}
	return nil
}

// RefillWaiting counts a consumer's parked and blocked events of one topic, up to limit. It omits keys that Refill still holds.
// The limit must be positive.
func (s *Store) RefillWaiting(ctx context.Context, consumer, topic string, limit int) (n int, err error) {
	if limit < 1 {
		return 0, errors.New("inbox: waiting: the limit is not above 0")
	}
	err = inbox.ShortTx.Run(ctx, s.db, func(tx *sql.Tx) error {
		return tx.QueryRowContext(ctx, s.SQL(refillWaitingSQL), consumer, topic, limit).Scan(&n)
	})
	if err != nil {
		return 0, fmt.Errorf("inbox: waiting: %w", err)
	}
	return n, nil
}

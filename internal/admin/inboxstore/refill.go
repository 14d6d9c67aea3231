package inboxstore

// A refill copies events into a consumer's inbox, for example because the consumer has missed them. Package admin finds the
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
	"strings"
	"time"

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

// Batch is the events of one consumer and topic that one call refills.
type Batch struct {
	Consumer, Topic string
	Events          []inbox.Event
	Places          []int64       // one for each event
	Hold            time.Duration // how long the first event of a key waits, unless the key is complete
	Complete        [][]byte      // the record keys whose events are now all refilled

	// Without one of these two, an event that has a row is not refilled.
	Skipped bool // also replace the rows that say that an event was skipped
	Handled bool // refill only the events that took effect from Since to before Until, which must be in the past

	Since, Until time.Time
}

// Refill puts events into their consumer's inbox, in one transaction, and a Subscriber emits them like parked events. Deliveries with
// the same record key wait behind them. An event without a key is due at once, except with Handled: such events are then held and
// ordered like those of one key. Refill returns how many events it has added. See Bury for ctx and errors.
func (s *Store) Refill(ctx context.Context, batch Batch) (added int, err error) {
	r := refilling{Store: s, Batch: batch}
	for repeats := 0; ; repeats++ {
		err = inbox.ShortTx.Run(ctx, s.db, func(tx *sql.Tx) error { return r.run(ctx, tx) })
		// A deadlock is expected now and then, because a consumer that handles one of the keys takes its locks in another order.
		mayRepeat := err != nil && failure.LostRace(err) && repeats < inbox.MaxRepeats
		if !mayRepeat || !inbox.PauseBeforeRepeat(ctx, repeats) {
			break
		}
	}
	switch {
	case err == nil:
		return len(r.stored), nil
	case postgres.Unencodable(err) && len(batch.Events) > 0:
		return s.refillOneByOne(ctx, batch)
	}
	return 0, failure.Infrastructure("refill", err)
}

// refillOneByOne refills each event in a transaction of its own, after the database's encoding has refused a character of one of them.
// Settle can work around that.
func (s *Store) refillOneByOne(ctx context.Context, batch Batch) (added int, err error) {
	for i, e := range batch.Events {
		e.Consumer, e.Delivery.Topic = batch.Consumer, batch.Topic
		r := refilling{Store: s, Batch: batch}
		_, err := s.Settle(ctx, e, "refill", func(tx *sql.Tx, e inbox.Event) (inbox.Outcome, error) {
			r.Events, r.Places, r.Complete = []inbox.Event{e}, batch.Places[i:i+1], nil
			err := inbox.ShortTx.Apply(ctx, tx) // Settle's transaction has no time limits yet
			if err == nil {
				err = r.run(ctx, tx)
			}
			if err != nil {
				return 0, failure.Infrastructure("refill", err)
			}
			return inbox.Applied, nil
		})
		if err != nil {
			return added, err
		}
		added += len(r.stored)
	}
	_, err = s.Refill(ctx, Batch{Consumer: batch.Consumer, Topic: batch.Topic, Hold: batch.Hold, Complete: batch.Complete}) // only ends the holds
	return added, err
}

// ReleaseRefilled ends the holds on all keys of a consumer and a topic.
func (s *Store) ReleaseRefilled(ctx context.Context, consumer, topic string) error {
	_, err := postgres.Exec(ctx, s.db, s.SQL(refillReleaseSQL), consumer, topic)
	return failed("release", err)
}

// HoldRefilled renews the holds on a consumer's events of one topic. They end when hold has passed after this call.
func (s *Store) HoldRefilled(ctx context.Context, consumer, topic string, hold time.Duration) error {
	_, err := postgres.Exec(ctx, s.db, s.SQL(refillRenewSQL), consumer, topic, hold.Milliseconds())
	return failed("hold", err)
}

// RefillWaiting counts a consumer's parked and blocked events of one topic, up to limit. It omits keys that are still held.
func (s *Store) RefillWaiting(ctx context.Context, consumer, topic string, limit int) (n int, err error) {
	err = inbox.ShortTx.Run(ctx, s.db, func(tx *sql.Tx) error {
		return tx.QueryRowContext(ctx, s.SQL(refillWaitingSQL), consumer, topic, limit).Scan(&n)
	})
	return n, failed("waiting", err)
}

package roster

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	// skipsLockTimeout is short, because one locked row delays all skips of a subscription.
	skipsLockTimeout = 250 * time.Millisecond
)

//go:embed sql/insert_skips.sql
var insertSkipsSQL string

// carrySkipsSQL leaves the limits of the handler's transaction as they are. It still names their parameters, which need a type.
var carrySkipsSQL = strings.Replace(insertSkipsSQL, "{{limits}}", "$1::text, $2::text", 1)

// ErrStrictLevel means that a transaction is above read committed. Its snapshot could lack a process that has just declared a route.
var ErrStrictLevel = errors.New("the transaction is above read committed")

// Arrival is a Kafka record that a process has no route for.
type Arrival struct {
	EventID, Type string
	Delivery      event.Delivery
	Payload       []byte
	OtherID       string // under which the event may have a row already; usually empty
}

// InsertsSkip reports whether the row of an event without a route may be inserted as a skip. If not, Skip knows what to do.
func (p *Process) InsertsSkip(consumer, topic string, e Unrouted) bool {
	if !postgres.IsASCII(e.EventID) || !postgres.IsASCII(e.Type) || storedType(e.Type) != e.Type {
		return false
	}
	if p.refused.Load() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.subscriptions[:p.confirmed], func(s Entry) bool {
		return s.Consumer == consumer && s.Topic == topic && !slices.Contains(s.Types, e.Type)
	})
}

// InsertSkips records skips with one statement at read committed, and returns the ids of those that have committed.
// insert_skips.sql says which events it leaves out. The ids must differ.
func (p *Process) InsertSkips(ctx context.Context, consumer, topic string, events []Arrival) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var inserted []string
	err := p.atReadCommitted(ctx, func(on postgres.Querier) (ran bool, err error) {
		inserted, ran, err = p.insertSkips(ctx, on, insertSkipsSQL, consumer, topic, events)
		return ran, err
	})
	if err = postgres.Confirmed(ctx, err); err != nil {
		return nil, err
	}
	return inserted, nil
}

// InsertSkipsIn works like InsertSkips in a handler's transaction, and returns the ids that it has inserted.
func (p *Process) InsertSkipsIn(ctx context.Context, tx *sql.Tx, consumer, topic string, events []Arrival) ([]string, error) {
	inserted, ran, err := p.insertSkips(ctx, tx, carrySkipsSQL, consumer, topic, events)
	if err == nil && !ran {
		return nil, ErrStrictLevel
	}
	return inserted, err
}

func (p *Process) insertSkips(
	ctx context.Context, on postgres.Querier, template, consumer, topic string, events []Arrival,
) (inserted pq.StringArray, readCommitted bool, err error) {
	rows, types, otherIDs := columns.For(len(events)), make(pq.StringArray, len(events)), make(pq.StringArray, len(events))
	for i, e := range events {
		rows.Set(i, e.EventID, e.Delivery, true, e.Payload)
		types[i], otherIDs[i] = e.Type, e.OtherID
	}
	err = postgres.QueryRow(ctx, on, postgres.Statement(template, p.schema),
		postgres.Milliseconds(postgres.SettleTimeout), postgres.Milliseconds(skipsLockTimeout), consumer, topic,
		rows.IDs, types, rows.Partitions, rows.Offsets, rows.Times, rows.PayloadHashes, rows.KeyHashes, otherIDs,
		pq.Array(p.predecessors(consumer, topic))).Scan(&readCommitted, &inserted)
	return inserted, readCommitted, err
}

// atReadCommitted spends BEGIN and COMMIT only once the statement has refused to run at the sessions' default level.
func (p *Process) atReadCommitted(ctx context.Context, statement func(on postgres.Querier) (ran bool, err error)) error {
	if !p.strict.Load() {
		if ran, err := statement(p.db); ran || err != nil {
			return err
		}
		p.strict.Store(true)
	}
	return postgres.Tx{}.Run(ctx, p.db, func(tx *sql.Tx) error {
		_, err := statement(tx)
		return err
	})
}

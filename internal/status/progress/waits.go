package progress

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/waits.sql
var waitsSQL string

const (
	// MaxWaiting is where a Wait stops counting. Its age is exact up to this many events, and otherwise a lower bound.
	MaxWaiting = 10_000
	// TooOld is the age at which a waiting event needs a person at any pace.
	TooOld = 5 * time.Minute
	// TooLate is how long a due event may wait for its attempt.
	TooLate = time.Minute
)

// Wait describes the events of one consumer and topic that wait in the inbox. They are no part of the lag.
type Wait struct {
	Consumer, Topic string
	Parked, Blocked int64
	Oldest          time.Duration // since the broker got the oldest of them
	Overdue         time.Duration // how long the most urgent attempt has been due
	Paused          bool
}

// Late reports whether the wait needs a person.
func (w Wait) Late() bool { return !w.Paused && (w.Oldest > TooOld || w.Overdue > TooLate) }

// Waits lists the consumers and topics that have parked or blocked events, the longest wait first. A relay's privileges suffice.
func Waits(ctx context.Context, db *sql.DB, schema string) ([]Wait, error) {
	waits, err := postgres.CollectPlanned(ctx, db, postgres.ByIndex, func(w *Wait) []any {
		return []any{&w.Consumer, &w.Topic, &w.Parked, &w.Blocked, &w.Oldest, &w.Overdue, &w.Paused}
	}, postgres.Statement(waitsSQL, schema), MaxWaiting)
	if err != nil {
		return nil, fmt.Errorf("measure waiting events: %w", err)
	}
	slices.SortFunc(waits, func(a, b Wait) int {
		return cmp.Or(cmp.Compare(b.Oldest, a.Oldest), cmp.Compare(a.Consumer, b.Consumer), cmp.Compare(a.Topic, b.Topic))
	})
	return waits, nil
}

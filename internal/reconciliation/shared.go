// Package reconciliation has what a run of package ledger shares with an operator's refills, repairs and reports: the names of its
// states and passes, its errors, and the way in which it reads a page.
package reconciliation

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

// The defaults of ledger.Config.
const (
	DefaultPeerTimeout = 10 * time.Second
	DefaultLease       = time.Minute
	DefaultReadTimeout = time.Minute
	DefaultPageSize    = 4000
)

const (
	// IdleLimit is how long a transaction may wait for its process.
	IdleLimit = time.Minute

	// PagePlanning reads a page in index order, and looks its rows up one by one. Those look-ups still use nested loops. Joins between
	// intermediate results use hashing, even if the planner expects few rows.
	PagePlanning = postgres.IndexScans | postgres.NoNestedLoop | postgres.NoIncrementalSort
)

const (
	standbySQL = `select pg_is_in_recovery()`
	// BeginLockSQL takes the lock that runs and retention share.
	BeginLockSQL = `select one from {{schema}}.ledger_control for update`
)

// UntimedTx lifts the role's time limits, because a statement that exceeds them would stop every run at the same place.
var UntimedTx = postgres.Tx{Idle: IdleLimit, Statement: postgres.NoLimit, Durable: true, Planning: postgres.Uncompiled}

// RequirePrimary returns ErrStandby on a standby.
func RequirePrimary(ctx context.Context, db postgres.Executor) error {
	var standby bool
	if err := postgres.QueryRow(ctx, db, standbySQL).Scan(&standby); err != nil {
		return err
	}
	if standby {
		return ErrStandby
	}
	return nil
}

// Document decodes the JSON in the only column of a row.
func Document(row interface{ Scan(...any) error }, into any) error {
	var text string
	if err := row.Scan(&text); err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(text), into); err != nil {
		return fmt.Errorf("evidence: %w", err)
	}
	return nil
}

// PeerPrefix begins the name that a peer has as a witness. Retention looks for it in a run's plan.
const PeerPrefix = "peer:"

// PeerOf returns the peer that a witness is, or "".
func PeerOf(witness string) string {
	if peer, ok := strings.CutPrefix(witness, PeerPrefix); ok {
		return peer
	}
	return ""
}

// Read decodes the JSON document that a statement returns.
func Read(ctx context.Context, db *sql.DB, planning postgres.Planning, into any, statement string, args ...any) error {
	reading := UntimedTx
	reading.ReadOnly, reading.Planning = true, planning
	return reading.Run(ctx, db, func(tx *sql.Tx) error { return Document(tx.QueryRowContext(ctx, statement, args...), into) })
}

// Extent is the range of offsets that a partition still has.
type Extent struct {
	Topic      string
	Partition  int32
	Start, End int64
}

// Extents asks Kafka for each partition of the topics. It leaves out unknown topics.
func Extents(ctx context.Context, admin *ask.Admin, topics ...string) (list []Extent, _ error) {
	ends, err := admin.ListEndOffsets(ctx, topics...)
	if err != nil {
		return nil, fmt.Errorf("ends of the topics: %w", err)
	}
	starts, err := admin.ListStartOffsets(ctx, topics...)
	if err != nil {
		return nil, fmt.Errorf("starts of the topics: %w", err)
	}
	for _, end := range ends.Offsets().Sorted() {
		start, ok := starts.Lookup(end.Topic, end.Partition)
		if ok && start.Err == nil {
			list = append(list, Extent{Topic: end.Topic, Partition: end.Partition, Start: min(start.Offset, end.At), End: end.At})
		}
	}
	for _, listed := range []kadm.ListedOffsets{ends, starts} {
		var failed error
		listed.Each(func(o kadm.ListedOffset) {
			if o.Err != nil && !errors.Is(o.Err, kerr.UnknownTopicOrPartition) {
				failed = fmt.Errorf("topic %s, partition %d: %w", o.Topic, o.Partition, o.Err)
			}
		})
		if failed != nil {
			return nil, failed
		}
	}
	return list, nil
}

// MaxNamed is the largest number of events or operations that can be named at once.
const MaxNamed = 10_000

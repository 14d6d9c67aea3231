package handlers

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/consumer/unapplied"
)

// ErrGap says that an event came before its predecessor. It is transient.
var ErrGap = sentinel.ErrGap

//go:embed sql/lock_version.sql
var lockVersionSQL string

// Sequence is a Projection for handlers that need version n-1 of an aggregate before version n. It expects the consumer to
// receive every version, starting at 1. A topic that carries only some of an aggregate's events always has gaps. The version of
// an operator's correction is no gap for a consumer that has skipped it.
type Sequence struct {
	// Projection stores the last applied version.
	Projection Projection
	// Policy says what to do when a version is missing. Default: GapWait.
	Policy GapPolicy
	// StartAnywhere accepts any version as the first of an aggregate. Set it for a consumer that starts in the middle of a topic.
	// By default, a first version above 1 is a gap.
	StartAnywhere bool
	// Fetch updates the projection through tx, from the missing events or from a newer state. It returns the version reached,
	// which must be at least gap.Version-1. If it reaches gap.Version or more, the event itself is not applied. GapFetch requires
	// Fetch. With pgx, wrap your function in pgxtx.Fetch.
	Fetch func(ctx context.Context, tx *sql.Tx, gap Gap) (reached int64, err error)
	// OnGap is called for each gap, before the policy applies. Use it for a metric or a log line. It runs on the message's
	// goroutine, in every attempt.
	OnGap func(ctx context.Context, gap Gap)
}

// Validate names every bad field.
func (s Sequence) Validate() error {
	var errs []error
	if err := s.Projection.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Projection: %w", err))
	}
	switch s.Policy {
	case GapWait, GapAlarm:
	case GapFetch:
		if s.Fetch == nil {
			errs = append(errs, errors.New("Fetch is missing"))
		}
	default:
		errs = append(errs, fmt.Errorf("Policy is %s", s.Policy))
	}
	return errors.Join(errs...)
}

// Apply checks for a missing version and then works like Projection.Apply. applied reports whether update ran.
//
// Apply returns the errors of Projection.Apply and of Fetch. It returns ErrGap under GapWait, or if Fetch did not close the gap.
// Return every error from your handler, so that the transaction is rolled back.
func (s Sequence) Apply(
	ctx context.Context, tx *sql.Tx, key []any, version int64, update func(ctx context.Context, tx *sql.Tx) error,
) (applied bool, err error) {
	if err := s.Projection.check(s.Validate(), key, version); err != nil {
		return false, fmt.Errorf("handlers: sequence: %w", err)
	}
	last, err := txcontext.QueryNumber(ctx, tx, errNoTx, s.Projection.query(lockVersionSQL), append([]any{int64(0)}, key...)...)
	if err != nil {
		return false, fmt.Errorf("handlers: sequence %s: %w", s.Projection.Table, err)
	}
	if version > last+1 && (last > 0 || !s.StartAnywhere) {
		if last, err = s.bridge(ctx, tx, Gap{Key: key, Last: last, Version: version}); err != nil {
			return false, err
		}
		if last >= version { // the fetched state already includes this event
			_, err := s.Projection.Apply(ctx, tx, key, last, func(context.Context, *sql.Tx) error { return nil })
			return false, err
		}
	}
	return s.Projection.Apply(ctx, tx, key, version, update)
}

// bridge applies the policy and returns the projection's resulting version.
func (s Sequence) bridge(ctx context.Context, tx *sql.Tx, gap Gap) (last int64, err error) {
	switch skipped, err := unapplied.All(ctx, tx, errNoTx, gap.Last+1, gap.Version-1); {
	case err != nil:
		return 0, fmt.Errorf("handlers: sequence %s: %w", s.Projection.Table, err)
	case skipped:
		return gap.Version - 1, nil
	}
	if s.OnGap != nil {
		s.OnGap(ctx, gap)
	}
	last = gap.Last
	switch s.Policy {
	case GapAlarm:
		return last, nil
	case GapFetch:
		if last, err = s.Fetch(ctx, tx, gap); err != nil {
			return 0, err
		}
	}
	if last < gap.Version-1 {
		return 0, fmt.Errorf("handlers: sequence %s: %w: %d came after %d", s.Projection.Table, ErrGap, gap.Version, last)
	}
	return last, nil
}

// Gap describes the missing versions of an aggregate: those after Last and before Version.
type Gap struct {
	// Key has the values of Projection.Key.
	Key []any
	// Last is the version that was applied last, 0 for none.
	Last int64
	// Version is the version of the event being handled.
	Version int64
}

// GapPolicy says what a Sequence does with an event whose predecessor has not been applied.
type GapPolicy int

const (
	// GapWait fails with ErrGap, so the event is retried and parked until the missing event arrives. By default, it does not block
	// its key. If you set Park.For or MaxRounds, set inbox.Skip too. Under inbox.Block, two events of one key would wait for each other.
	GapWait GapPolicy = iota
	// GapFetch calls Sequence.Fetch to get the missing versions.
	GapFetch
	// GapAlarm applies the event despite the gap. Count gaps with Sequence.OnGap. A missing event that arrives later is not
	// applied.
	GapAlarm
)

func (p GapPolicy) String() string {
	switch p {
	case GapWait:
		return "wait"
	case GapFetch:
		return "fetch"
	case GapAlarm:
		return "alarm"
	}
	return fmt.Sprintf("GapPolicy(%d)", int(p))
}

package inbox

// This file deals with events for whose type this process has no route. During a deploy, another process of the consumer may have
// one. The event is then left to that process (Leave), and only that process claims it (routedHere). If no process has a route, the
// event is recorded as a skip, which an operator can refill later or dismiss (DismissSkipped).

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/leave.sql
	leaveSQL string
	//go:embed sql/leave_again.sql
	leaveAgainSQL string
	//go:embed sql/routed_here.sql
	routedHereSQL string
	//go:embed sql/dismiss.sql
	dismissSQL string
)

// attemptedSQL is the condition that a handler has already attempted the event of a claimed row. Such an event must not become a
// skip. The column attempts cannot tell, because event.RetryAfter counts no attempt. So the condition looks for an error or a death.
//
// Middleware can also fail on an event that has no route, and then no handler has run. Such a row has roster.NoHandler in its column
// stack, and the condition leaves it out.
const attemptedSQL = "(i.error_class is not null or i.deaths > 0) and i.stack is distinct from '" + roster.NoHandler + "'"

// The values of DeadLetter.Skip. The row of a skipped event has the state "done", although no handler has run.
const (
	SkipOpen      = "open"      // a refill can still deliver the event
	SkipDismissed = "dismissed" // an operator has given it up
)

// TookEffect reports whether a handler has committed for an event that Show has returned.
func (d DeadLetter) TookEffect() bool { return d.State == "done" && !d.Skipped() }

// Skipped reports whether the consumer has skipped an event that Show has returned, because it had no route for it.
func (d DeadLetter) Skipped() bool { return d.Skip != "" }

// Leave is for Millrace's own packages.
//
// It parks an event for another process of its consumer, which knows its type and format. The event blocks its key, is due at once,
// and uses no attempt or round. The outcomes and errors are those of Park.
func (s *Store) Leave(ctx context.Context, e Event, eventType string) (Outcome, error) {
	return s.settle(ctx, e, "leave", func(tx *sql.Tx, e Event) (Outcome, error) {
		if e.Replayed { // a Subscriber emitted the event, so it is parked already, and only its claim ends
			args := append(settleArgs(e), e.Claim, eventType)
			n, err := postgres.Affected(tx.ExecContext(ctx, s.query(leaveAgainSQL), args...))
			switch {
			case err != nil:
				return 0, infrastructure("leave", err)
			case n == 0: // the event is not parked under e.Claim any more
				return Duplicate, nil
			}
			return Parked, nil
		}
		// Park the event as if it had failed. leave.sql then removes the attempt from its row, and notes its type.
		const noDelay = 0
		outcome, err := s.park(ctx, tx, e, Death{}, noDelay, Block)
		if err != nil || outcome == Duplicate {
			return outcome, err
		}
		if _, err := tx.ExecContext(ctx, s.query(leaveSQL), e.Consumer, e.ID, eventType); err != nil {
			return 0, infrastructure("leave", err)
		}
		return outcome, nil
	})
}

// routedHere returns the SQL condition that keeps a process from claiming an event whose type or format only another process knows.
// own lists the routes of this process. The arguments are the condition's parameters $10 and $11.
func routedHere(own roster.Entry) (condition string, arguments []any, err error) {
	if own.Others { // this process accepts events of every type
		if len(own.Formats) == 0 {
			return "true", nil, nil
		}
		own.Types = nil // null stands for all types, so only the formats are checked
	}
	formats, err := json.Marshal(own.Formats)
	condition = strings.Replace(routedHereSQL, "{{format_elsewhere}}", roster.FormatElsewhereSQL, 1)
	return condition, []any{pq.Array(own.Types), string(formats)}, err
}

// Skips selects a consumer's skipped events.
type Skips struct {
	// Consumer and Topic are required.
	Consumer, Topic string
	// Type is the events' type. The default is all types.
	Type string
	// Expect is the number of events you expect. If it differs, nothing changes. Nil accepts any number.
	Expect *int
}

// Validate returns an error that names every invalid field.
func (k Skips) Validate() error {
	errs := []error{ValidateConsumer(k.Consumer), event.ValidateTopic(k.Topic)}
	if !postgres.IsText(k.Type) {
		errs = append(errs, fmt.Errorf("%w: type %q has a NUL byte or invalid UTF-8", event.ErrInvalid, k.Type))
	}
	return errors.Join(errs...)
}

// DismissSkipped gives up events that a consumer has skipped because it had no route for them, and returns their number. No refill
// delivers them afterwards, and only their traces still show the skip. The change and its audit row are atomic. A dry run only counts.
//
// It returns ErrNotFound if there is no such event, and ErrUnexpectedCount if their number is not skips.Expect. A dry run ignores
// Expect.
func (s *Store) DismissSkipped(ctx context.Context, skips Skips, by By, dryRun bool) (events int, err error) {
	err = skips.Validate()
	if !dryRun {
		err = errors.Join(err, by.Validate())
	}
	if err == nil {
		// The statement may take long, so it has no time limit. Attend ends it only if the database stops answering.
		events, err = postgres.Attend(ctx, func(ctx context.Context) (n int, err error) {
			err = postgres.QueryRow(ctx, s.db, s.query(dismissSQL), skips.Consumer, skips.Topic, skips.Type, dryRun, skips.Expect, by.Actor, by.Reason).Scan(&n)
			return n, err
		}, s.db)
	}
	switch {
	case err != nil: // it is wrapped below
	case !dryRun && skips.Expect != nil && *skips.Expect != events:
		err = fmt.Errorf("%w: %d would be dismissed, not %d", ErrUnexpectedCount, events, *skips.Expect)
	case events == 0:
		err = fmt.Errorf("consumer %q has no such skipped event of topic %q: %w", skips.Consumer, skips.Topic, ErrNotFound)
	default:
		return events, nil
	}
	return 0, fmt.Errorf("inbox: dismiss: %w", err)
}

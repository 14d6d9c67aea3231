package inbox

// This file deals with events for whose type this process has no route. During a deploy, another process of the consumer may have
// one. The event is then left to that process (Leave), and only that process claims it (routedHere). If no process has a route, the
// event is recorded as a skip, which an operator can refill later or dismiss.

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"strings"

	"github.com/lib/pq"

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
)

// attemptedSQL is the condition that a handler has already attempted the event of a claimed row. Such an event must not become a
// skip. The column attempts cannot tell, because event.RetryAfter counts no attempt. So the condition looks for an error or deaths > 0.
//
// Middleware can also fail on an event that has no route, and then no handler has run. Such a row has roster.NoHandler in its column
// stack, and the condition leaves it out.
const attemptedSQL = "(i.error_class is not null or i.deaths > 0) and i.stack is distinct from '" + roster.NoHandler + "'"

// Leave parks an event for another process of its consumer, which knows its type and format. The event blocks its key, is due at once,
// and uses no attempt or round. The outcomes and errors are those of Park.
func (s *Store) Leave(ctx context.Context, e Event, eventType string) (Outcome, error) {
	return s.Settle(ctx, e, "leave", func(tx *sql.Tx, e Event) (Outcome, error) {
		if e.Replayed { // a Subscriber emitted the event, so it is parked already, and only its claim ends
			args := append(settleArgs(e), e.Claim, eventType)
			n, err := postgres.Affected(tx.ExecContext(ctx, s.SQL(leaveAgainSQL), args...))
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
		if _, err := tx.ExecContext(ctx, s.SQL(leaveSQL), e.Consumer, e.ID, eventType); err != nil {
			return 0, infrastructure("leave", err)
		}
		return outcome, nil
	})
}

// routedHere returns the SQL condition that keeps a process from claiming an event whose type or format only another process knows.
// own lists the routes of this process. The arguments are the condition's parameters $10 to $12.
func routedHere(own roster.Entry) (condition string, arguments []any, err error) {
	if own.Others { // this process accepts events of every type
		if len(own.Formats) == 0 {
			return "true", nil, nil
		}
		own.Types = nil // null stands for all types, so only the formats are checked
	}
	formats, err := json.Marshal(own.Formats)
	condition = strings.Replace(routedHereSQL, "{{format_elsewhere}}", roster.FormatElsewhereSQL, 1)
	return condition, []any{pq.Array(own.Types), string(formats), pq.Array(own.Predecessors)}, err
}

package transactional

import (
	"context"
	"database/sql"
	"errors"

	"github.com/millrace-go/millrace/internal/inbox"
)

// The test kit may roll back a successful effect and run it again, to show that a handler can run twice. Outside the test kit, this
// file adds nothing to a transaction.

// errRehearsed rolls back such an effect. No middleware sees it, so it uses up no retry.
var errRehearsed = errors.New("the test rolls back the first attempt")

// transact calls batch.Once. If the Subscription has a script, it reports each run of the effect there, and may repeat it.
func (s *Subscription) transact(
	ctx context.Context, batch *inbox.Batch, e inbox.Event, effect func(context.Context, *sql.Tx) error,
) (inbox.Outcome, error) {
	if s.script == nil {
		return batch.Once(ctx, e, effect)
	}
	id := e.ID
	rehearsed := func(ctx context.Context, tx *sql.Tx) error {
		err := effect(ctx, tx)
		if errors.Is(err, errRefused) { // a mistake in the middleware is no attempt
			return err
		}
		if wantsRollback := s.script.Attempted(id, err); wantsRollback {
			return errRehearsed
		}
		return err
	}
	outcome, err := batch.Once(ctx, e, rehearsed)
	if errors.Is(err, errRehearsed) {
		return batch.Once(ctx, e, rehearsed)
	}
	return outcome, err
}

package outbox

import (
	"context"
	"errors"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// missingRows returns a postgres.EmptiedError if the tables lack rows that relays need, or the database's error.
func missingRows(ctx context.Context, db postgres.Executor, schema string) error {
	err := postgres.CheckRows(ctx, db, schema)
	if emptied, ok := errors.AsType[*postgres.EmptiedError](err); ok && !emptied.StopsRelays() {
		return nil
	}
	return outboxdb.Explain(err)
}

// checkRows logs missing rows. They are no error here, because the relay continues with the shards that exist.
func (s *Subscriber) checkRows(ctx context.Context) error {
	err := missingRows(ctx, s.db, s.config.Schema)
	if err == nil {
		s.emptied.Store(nil)
	}
	if s.noteEmptied(err) {
		return nil
	}
	return err
}

// noteEmptied reports whether err is about missing rows. It logs the first such error until the rows are back.
func (s *Subscriber) noteEmptied(err error) bool {
	emptied, ok := errors.AsType[*postgres.EmptiedError](err)
	if ok && s.emptied.Swap(emptied) == nil {
		s.logger.Error("Rows of the relay's own tables are missing; events wait until they are back", emptied, nil)
	}
	return ok
}

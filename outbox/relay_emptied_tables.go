package outbox

import (
	"context"
	"errors"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// checkRows logs missing rows. They are no error here, because the relay continues with the shards that exist.
func (s *Subscriber) checkRows(ctx context.Context) error {
	err := outboxdb.MissingRows(ctx, s.db, s.config.Schema)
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

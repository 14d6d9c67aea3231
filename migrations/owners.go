package migrations

import (
	"context"
	"errors"

	"github.com/millrace-go/millrace/internal/database/objects"
)

// names returns the names of all migrations' objects. It finds them at its first call, because most starts apply no migration.
func (m *migrator) names() objects.Names {
	if m.created == nil {
		m.created = new(objects.CreatedBy(upStatements(m.scripts)))
	}
	return *m.created
}

// warnOfOwners logs the objects that do not belong to the owner of the outbox. They do not fail Up, because such a database may work.
func (m *migrator) warnOfOwners(ctx context.Context) error {
	strays, err := m.names().Strays(ctx, m.db, m.config.Schema)
	if len(strays) > 0 {
		m.config.Logger.Error("Millrace's tables and functions have several owners", errors.New(objects.Describe(strays)), nil)
	}
	return err
}

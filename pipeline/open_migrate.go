package pipeline

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
)

// migrateTimeout limits Config.Migrate in New, which has no context.
const migrateTimeout = time.Minute

func (p *Pipeline) migrateInTime() error {
	ctx, cancel := context.WithTimeout(context.Background(), migrateTimeout)
	defer cancel()
	err := p.checkDatabase(ctx, true)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf(`Migrate has not finished within %s (%w): run "millrace migrate up", or call migrations.Up with a longer context`, migrateTimeout, err)
	}
	return err
}

// requireMigrations fails if a migration is pending, or applies it with Migrate. If none is pending, it takes no lock and needs no
// owner's privileges.
func (p *Pipeline) requireMigrations(ctx context.Context, migrate bool) error {
	config := migrations.Config{Schema: p.config.Schema, Logger: p.logger}
	all, err := migrations.Status(ctx, p.db, config)
	if postgres.State(err) == postgres.InsufficientPrivilege {
		if migrate {
			return fmt.Errorf(`Migrate is set, but the role may not read the version of schema %s (%w): `+
				`remove Migrate, and run "millrace migrate up" as the tables' owner`, config.Schema, err)
		}
		return nil // a role that may only write or consume cannot tell
	}
	first := slices.IndexFunc(all, func(m migrations.Migration) bool { return !m.Applied })
	if err != nil || first < 0 {
		return err
	}
	lacking := notMigrated(fmt.Sprintf("schema %s lacks migration %d", config.Schema, all[first].Version))
	if !migrate {
		return fmt.Errorf(`%w: run "millrace migrate up", or set Migrate in pipeline.Config`, lacking)
	}
	p.logger.Info("Migrating the tables", watermill.LogFields{"schema": config.Schema, "from": all[first].Version - 1, "to": len(all)})
	err = migrations.Up(ctx, p.db, config)
	if postgres.State(err) == postgres.InsufficientPrivilege {
		return fmt.Errorf(`%w, and the role lacks a privilege to migrate (%w): run "millrace migrate up" as the role that owns the tables or will own them`, lacking, err)
	}
	return err
}

// notMigrated is outbox.ErrNotMigrated in other words, because Open has other remedies.
type notMigrated string

func (e notMigrated) Error() string { return string(e) }

func (notMigrated) Unwrap() error { return outbox.ErrNotMigrated }

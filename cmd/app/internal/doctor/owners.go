package doctor

import (
	"context"
	_ "embed"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/database/objects"
	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/status/setup"
	"github.com/millrace-go/millrace/migrations"
)

// owners fails only if the mixed owners make statements fail. Roles with grants usually work whoever owns the tables.
var owners = subject{
	names: []string{"schema.owners"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "schema.owners"
		strays, err := e.objects.Strays(ctx, e.DB, e.config.Schema)
		if err != nil {
			return nil, err
		}
		if len(strays) == 0 {
			return []Check{ok(name, "no table or function has another owner than the outbox")}, nil
		}
		remedy := objects.Describe(strays)
		for _, stray := range strays {
			if stray.Breaks != "" {
				return []Check{failed(name, "%s may not use %s: %s", stray.Breaks, stray.Name, remedy)}, nil
			}
		}
		lacking, err := e.ownerLacks(ctx, strays)
		if err != nil {
			return nil, err
		}
		if len(lacking) > 0 {
			return []Check{failed(name, "this role lacks rights that a service needs, such as %s: %s", lacking[0], remedy)}, nil
		}
		return []Check{warning(name, "a later migration or \"migrate grants\" can fail: %s", remedy)}, nil
	},
}

//go:embed sql/runs_as_owner.sql
var runsAsOwnerSQL string

// ownerLacks returns the rights on the strays that a service lacks, if it runs as the owner of the outbox and so has no grants.
func (e *examination) ownerLacks(ctx context.Context, strays []objects.Stray) ([]string, error) {
	var runsAsOwner bool
	if err := e.DB.QueryRowContext(ctx, runsAsOwnerSQL, e.config.Schema).Scan(&runsAsOwner); err != nil || !runsAsOwner {
		return nil, err
	}
	var needed []privilege.Right
	for _, purpose := range []migrations.Purpose{migrations.Writer, migrations.Relay, migrations.Consumer, migrations.Retention, migrations.Reconcile} {
		for _, right := range privilege.Of(purpose) {
			object, _, _ := strings.Cut(right.Object, "(")
			onStray := slices.ContainsFunc(strays, func(s objects.Stray) bool { return s.Name == object })
			if onStray && object != setup.PresenceTable {
				needed = append(needed, right)
			}
		}
	}
	gaps, err := setup.Lacking(ctx, e.DB, e.config.Schema, needed)
	return gaps.Names(), err
}

package health

import (
	"context"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/database/objects"
	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/status/setup"
	"github.com/millrace-go/millrace/migrations"
)

// owners fails only if the mixed owners make statements fail. Roles with grants usually work whoever owns the tables.
func (e *examination) owners(ctx context.Context) Result {
	strays := e.take(e.objects.Strays(ctx, e.DB, e.config.Schema))
	if len(strays) == 0 {
		return ok("no table or function has another owner than the outbox")
	}
	remedy := objects.Describe(strays)
	for _, stray := range strays {
		if stray.Breaks != "" {
			return failed("%s may not use %s: %s", stray.Breaks, stray.Name, remedy)
		}
	}
	if lacking := e.ownerLacks(ctx, strays); len(lacking) > 0 {
		return failed("this role lacks privileges that a service needs, such as %s: %s", lacking[0], remedy)
	}
	return warning("a later migration or \"migrate grants\" can fail: %s", remedy)
}

// ownerLacks returns the privileges on the strays that a service lacks, if it runs as the owner of the outbox and so has no grants.
func (e *examination) ownerLacks(ctx context.Context, strays []objects.Stray) []string {
	var runsAsOwner bool
	if e.row(ctx, e.file("runs_as_owner"), e.config.Schema)(&runsAsOwner); !runsAsOwner {
		return nil
	}
	var needed []privilege.Privilege
	for _, purpose := range []migrations.Purpose{migrations.Writer, migrations.Relay, migrations.Consumer, migrations.Retention, migrations.Reconcile} {
		for _, required := range privilege.Of(purpose) {
			object, _, _ := strings.Cut(required.Object, "(")
			onStray := slices.ContainsFunc(strays, func(s objects.Stray) bool { return s.Name == object })
			if onStray && object != setup.PresenceTable {
				needed = append(needed, required)
			}
		}
	}
	return e.take(setup.Lacking(ctx, e.DB, e.config.Schema, needed)).Names()
}

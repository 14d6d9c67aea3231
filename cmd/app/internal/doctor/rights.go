package doctor

import (
	"context"
	_ "embed"
	"slices"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/status/setup"
	"github.com/millrace-go/millrace/migrations"
)

// anchorFunctions has only anchor(), which calls other functions with the rights of its owner.
var anchorFunctions = []privilege.Right{{Kind: privilege.Function, Object: "anchor()", Privilege: "EXECUTE"}}

var rights = subject{
	names: append(rightsNames(), "rights.anchor", "rights.public", "rights.records"),
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		var found []Check
		consumes := false
		for _, purpose := range Purposes {
			if purpose == ForErasure && !slices.Contains(e.config.For, purpose) { // few roles should have it
				continue
			}
			gaps, err := e.gaps(ctx, privilege.Of(purpose))
			if err != nil {
				return nil, err
			}
			check := e.purpose("rights."+purpose, purpose, gaps.Names())
			if check.Status == Failed && gaps.OnlyPresence() {
				check = warning(check.Name, "%s", gaps.PresenceWarning())
			}
			found = append(found, check)
			works := len(gaps.Rights) == 0 || gaps.OnlyPresence()
			consumes = consumes || purpose == ForConsumer && works
		}
		lacking, err := e.lacking(ctx, anchorFunctions)
		if err != nil {
			return nil, err
		}
		public, err := e.publicFunctions(ctx)
		if err != nil {
			return nil, err
		}
		anchor := ok("rights.anchor", "this role may call anchor(), by which a relay notices a restart or a failover")
		if len(lacking) > 0 {
			anchor = e.purpose(anchor.Name, ForRelay, lacking)
		}
		records, err := e.deadLetterRecords(ctx, consumes || slices.Contains(e.config.For, ForConsumer))
		if err != nil {
			return nil, err
		}
		return append(found, anchor, public, records), nil
	},
}

// deadLetterRecords checks that a consumer's role can write the record of a dead letter to the outbox.
func (e *examination) deadLetterRecords(ctx context.Context, consumes bool) (Check, error) {
	const name = "rights.records"
	if !consumes {
		return ok(name, "this role is no consumer, so it publishes no records of dead letters"), nil
	}
	lacking, err := e.lacking(ctx, slices.DeleteFunc(privilege.Of(migrations.Writer), func(r privilege.Right) bool { return r.Object != "outbox" }))
	if len(lacking) > 0 {
		return warning(name, `this role may not publish, so its dead letters get no record in their topic: `+
			`add --writer to its "millrace migrate grants", unless its programs set NoDeadLetterRecords`), err
	}
	return ok(name, "this role may publish the records of dead letters"), err
}

// publicSQL lists those of the functions $2 in the schema $1 that every role may call.
const publicSQL = `select distinct split_part(f, '(', 1) from unnest($2::text[]) f where has_function_privilege('public', $1::text || '.' || f, 'execute') order by 1`

// publicFunctions checks the functions that only some purposes may call. A writer may call none of them.
func (e *examination) publicFunctions(ctx context.Context) (Check, error) {
	const name = "rights.public"
	var private []string
	common := privilege.Of(migrations.Writer)
	for _, purpose := range privilege.Purposes[migrations.Purpose]() {
		for _, r := range privilege.Of(purpose) {
			if r.Kind == privilege.Function && !slices.ContainsFunc(common, func(c privilege.Right) bool { return c.Object == r.Object }) {
				private = append(private, r.Object)
			}
		}
	}
	open, err := postgres.Collect(ctx, e.DB, func(function *string) []any { return []any{function} }, publicSQL, e.schema(), pq.Array(private))
	if len(open) > 0 {
		return warning(name, `every role may call %s with the owner's rights, and so read payloads or change events: a dump without privileges does that; `+
			`as the owner of the tables, run "millrace migrate grants" with your roles and --apply`, strings.Join(open, ", ")), err
	}
	return ok(name, "only the roles that need them may call the functions that read payloads or change events"), err
}

func rightsNames() []string {
	var names []string
	for _, purpose := range Purposes {
		if purpose != ForErasure {
			names = append(names, "rights."+purpose)
		}
	}
	return names
}

func (e *examination) purpose(name, purpose string, lacking []string) Check {
	missing := strings.Join(lacking, ", ")
	switch {
	case len(lacking) == 0:
		return ok(name, "this role has all %s rights", purpose)
	case slices.Contains(e.config.For, purpose):
		return failed(name, `this role lacks %s: as the owner of the tables, run "millrace migrate grants --%s ROLE". `+
			`If the role has another purpose, name it with --for`, missing, purpose)
	}
	return ok(name, "this role lacks %s, which only the %s role needs; add --for %s to require these rights", missing, purpose, purpose)
}

// lacking returns the rights that the connected role does not have.
func (e *examination) lacking(ctx context.Context, rights []privilege.Right) ([]string, error) {
	gaps, err := e.gaps(ctx, rights)
	return gaps.Names(), err
}

func (e *examination) gaps(ctx context.Context, rights []privilege.Right) (setup.Gaps, error) {
	gaps, err := setup.Lacking(ctx, e.DB, e.config.Schema, rights)
	if err == nil && gaps.Outdated {
		return setup.Gaps{}, setup.ErrOutdated
	}
	return gaps, err
}

//go:embed sql/role.sql
var roleSQL string

var role = subject{
	names: []string{"rights.role"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		var name string
		var superuser, owner bool
		if err := e.DB.QueryRowContext(ctx, roleSQL, e.config.Schema).Scan(&name, &superuser, &owner); err != nil {
			return nil, err
		}
		switch {
		case superuser:
			return []Check{warning("rights.role", "%s is a superuser: give relays and writers roles of their own, with no more than they need", name)}, nil
		case owner:
			return []Check{warning("rights.role", "%s owns the outbox, so it may alter and empty it: give relays and writers roles of their own", name)}, nil
		}
		return []Check{ok("rights.role", "%s, neither superuser nor owner of the outbox", name)}, nil
	},
}

package health

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/admin/reading"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/internal/status/setup"
	"github.com/millrace-go/millrace/migrations"
)

// anchorFunctions has only anchor(), which calls other functions with the privileges of its owner.
var anchorFunctions = []privilege.Privilege{{Kind: privilege.Function, Object: "anchor()", Privilege: "EXECUTE"}}

// privilegesOf checks that the role has the privileges of a purpose.
func privilegesOf(purpose string) examiner {
	return func(e *examination, ctx context.Context) Result {
		gaps := e.gaps(ctx, privilege.Of(purpose))
		r := e.purpose(purpose, gaps.Names())
		if r.Status == Failed && gaps.OnlyPresence() {
			return warning("%s", gaps.PresenceWarning())
		}
		return r
	}
}

func (e *examination) anchor(ctx context.Context) Result {
	if lacking := e.gaps(ctx, anchorFunctions).Names(); len(lacking) > 0 {
		return e.purpose(ForRelay, lacking)
	}
	return ok("this role may call anchor(), by which a relay notices a restart or a failover")
}

// deadLetterRecords checks that a consumer's role can write the record of a dead letter to the outbox.
func (e *examination) deadLetterRecords(ctx context.Context) Result {
	if gaps := e.gaps(ctx, privilege.Of(ForConsumer)); len(gaps.Privileges) > 0 && !gaps.OnlyPresence() && !slices.Contains(e.config.For, ForConsumer) {
		return ok("this role is no consumer, so it publishes no records of dead letters")
	}
	publishing := slices.DeleteFunc(privilege.Of(migrations.Writer), func(r privilege.Privilege) bool { return r.Object != "outbox" })
	if len(e.gaps(ctx, publishing).Privileges) > 0 {
		return warning(`this role may not publish, so its dead letters get no record in their topic: ` +
			`add --writer to its "millrace migrate grants", unless its programs set NoDeadLetterRecords`)
	}
	return ok("this role may publish the records of dead letters")
}

// publicSQL lists those of the functions $2 in the schema $1 that every role may call.
const publicSQL = `select distinct split_part(f, '(', 1) from unnest($2::text[]) f where has_function_privilege('public', $1::text || '.' || f, 'execute') order by 1`

// publicFunctions checks the functions that only some purposes may call. A writer may call none of them.
func (e *examination) publicFunctions(ctx context.Context) Result {
	var private []string
	common := privilege.Of(migrations.Writer)
	for _, purpose := range privilege.Purposes[migrations.Purpose]() {
		for _, r := range privilege.Of(purpose) {
			if r.Kind == privilege.Function && !slices.ContainsFunc(common, func(c privilege.Privilege) bool { return c.Object == r.Object }) {
				private = append(private, r.Object)
			}
		}
	}
	if open := e.rows(ctx, reading.Column[string], publicSQL, postgres.Quote(e.config.Schema), pq.Array(private)); len(open) > 0 {
		return warning(`every role may call %s with the owner's privileges, and so read payloads or change events: a dump without privileges does that; `+
			`as the owner of the tables, run "millrace migrate grants" with your roles and --apply`, strings.Join(open, ", "))
	}
	return ok("only the roles that need them may call the functions that read payloads or change events")
}

func (e *examination) purpose(purpose string, lacking []string) Result {
	missing := strings.Join(lacking, ", ")
	switch {
	case len(lacking) == 0:
		return ok("this role has all %s privileges", purpose)
	case slices.Contains(e.config.For, purpose):
		return failed(`this role lacks %s: as the owner of the tables, run "millrace migrate grants --%s ROLE". `+
			`If the role has another purpose, name it with --for`, missing, purpose)
	}
	return ok("this role lacks %s, which only the %s role needs; add --for %s to require these privileges", missing, purpose, purpose)
}

// gaps returns the privileges that the connected role does not have.
func (e *examination) gaps(ctx context.Context, privileges []privilege.Privilege) setup.Gaps {
	gaps := e.take(setup.Lacking(ctx, e.DB, e.config.Schema, privileges))
	if gaps.Outdated {
		e.err = cmp.Or(e.err, setup.ErrOutdated)
	}
	return gaps
}

func (e *examination) role(ctx context.Context) Result {
	var name string
	var superuser, owner bool
	e.row(ctx, e.file("role"), e.config.Schema)(&name, &superuser, &owner)
	switch {
	case superuser:
		return warning("%s is a superuser: give relays and writers roles of their own, with no more than they need", name)
	case owner:
		return warning("%s owns the outbox, so it may alter and empty it: give relays and writers roles of their own", name)
	}
	return ok("%s, neither superuser nor owner of the outbox", name)
}

// Package setup says whether a database has the tables, and a role the privileges, that a process uses. A [Check] decides a process's
// readiness with that, and [Lacking] serves doctor.
package setup

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"strings"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/database/privilege"
)

var (
	//go:embed sql/schema.sql
	schemaSQL string
	//go:embed sql/lacking.sql
	lackingSQL string
)

// schemaKind is the Kind of the privilege to use the schema.
const schemaKind = "schema"

// oldestVersion is the newest migration of the previous release. A process is not ready on older tables. If it needs a later
// migration, its check reports the missing table or function.
const oldestVersion = 60

// ErrOutdated means that the schema lacks a migration.
var ErrOutdated = errors.New(`the tables are missing or outdated: run "millrace migrate up"`)

// Gaps is what a role lacks of some privileges.
type Gaps struct {
	Privileges []privilege.Privilege // each with only the lacking columns
	Outdated   bool                  // some of their objects or columns do not exist

	schema, role string
	installed    bool          // the schema has an outbox
	version      sql.NullInt64 // null if a dump has left out the comments, or if they are hidden
	hidden       bool          // the role may not read comments
	absent       []bool        // for each of Privileges: its object or a column does not exist
}

// Lacking returns the privileges that the connected role does not have. If the role cannot use the schema, it returns only that privilege.
func Lacking(ctx context.Context, db postgres.Querier, schema string, wanted []privilege.Privilege) (Gaps, error) {
	g, usable := Gaps{schema: schema}, false
	if err := postgres.QueryRow(ctx, db, schemaSQL, schema).Scan(&g.role, &g.installed, &usable, &g.hidden, &g.version); err != nil {
		return Gaps{}, err
	}
	if !g.installed || !usable {
		g.add(privilege.Privilege{Kind: schemaKind, Privilege: "USAGE"}, !g.installed)
		return g, nil
	}
	var kinds, objects, privileges, columns []string
	for _, r := range wanted {
		kinds, objects, privileges = append(kinds, r.Kind), append(objects, r.Object), append(privileges, r.Privilege)
		columns = append(columns, strings.Join(r.Columns, " "))
	}
	args := []any{schema, pq.Array(kinds), pq.Array(objects), pq.Array(privileges), pq.Array(columns)}
	err := postgres.Each(ctx, db, lackingSQL, args, func(scan postgres.Scan) error {
		var n int
		var lacking string
		var absent bool
		if err := scan(&n, &lacking, &absent); err != nil {
			return err
		}
		r := wanted[n-1]
		r.Columns = strings.Fields(lacking)
		g.add(r, absent)
		return nil
	})
	return g, err
}

func (g *Gaps) add(r privilege.Privilege, absent bool) {
	g.Privileges, g.absent, g.Outdated = append(g.Privileges, r), append(g.absent, absent), g.Outdated || absent
}

// split returns the gaps that stop a process's events, and the others.
func (g Gaps) split(u Uses) (needed, spare Gaps) {
	needed = Gaps{schema: g.schema, role: g.role, Outdated: g.version.Valid && g.version.Int64 < oldestVersion}
	spare = Gaps{schema: g.schema, role: g.role}
	for i, r := range g.Privileges {
		if u.needs(r) {
			needed.add(r, g.absent[i])
		} else {
			spare.add(r, g.absent[i])
		}
	}
	return needed, spare
}

// Names returns each lacking privilege as GRANT spells it.
func (g Gaps) Names() []string {
	names := make([]string, len(g.Privileges))
	for i, r := range g.Privileges {
		names[i] = fmt.Sprintf("%s on %s.%s", r.Privilege, postgres.Quote(g.schema), r.Object)
		if r.Kind == schemaKind {
			names[i] = r.Privilege + " on " + g.schema
		} else if len(r.Columns) > 0 {
			names[i] += " (" + strings.Join(r.Columns, ", ") + ")"
		}
	}
	return names
}

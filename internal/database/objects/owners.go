package objects

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/note.sql
	noteSQL string
	//go:embed sql/hand_over.sql
	handOverSQL string
	//go:embed sql/strays.sql
	straysSQL string
)

// KeepOwner returns the SQL to run before and after statements that create objects, in the same transaction. It gives the added
// objects to the owner. Both texts have the placeholder {{schema}}.
//
// The statements themselves run as the connected role. SET ROLE would make them fail wherever the owner has fewer privileges.
func (n Names) KeepOwner() (before, after string) {
	return n.fill(noteSQL), n.fill(handOverSQL)
}

// Stray is an object that does not belong to the owner of the outbox.
type Stray struct {
	Name      string // without its schema and arguments
	Role      string // its present owner, quoted if necessary
	Owner     string // the owner of the outbox, quoted if necessary
	Statement string // gives it to Owner
	Breaks    string // a view or function that uses it with the privileges of a role that has none; may be empty
	Grant     string // must run before Statement; empty if Owner may create objects in the schema, or if a superuser asks
}

// Strays lists the strays of a schema, in the order in which their statements must run.
func (n Names) Strays(ctx context.Context, db *sql.DB, schema string) ([]Stray, error) {
	columns := func(s *Stray) []any { return []any{&s.Name, &s.Role, &s.Owner, &s.Statement, &s.Breaks, &s.Grant} }
	return postgres.Collect(ctx, db, columns, postgres.Statement(n.fill(straysSQL), schema))
}

// Describe returns a line that names the strays and their owners, and ends with the statements to run next. strays must not be empty.
func Describe(strays []Stray) string {
	const mostNames = 5
	var names, roles, statements []string
	for _, s := range strays {
		names = append(names, s.Name)
		roles = append(roles, s.Role)
		statements = append(statements, s.Statement)
	}
	slices.Sort(roles)
	listed := strings.Join(names[:min(len(names), mostNames)], ", ")
	if len(names) > mostNames {
		listed += fmt.Sprintf(" and %d more", len(names)-mostNames)
	}
	owner, grant := strays[0].Owner, strays[0].Grant
	found := fmt.Sprintf("%s owns the outbox, but %s owns %s.", owner, strings.Join(slices.Compact(roles), " or "), listed)
	if grant != "" {
		return fmt.Sprintf(`%s "millrace doctor" prints the statements that change this once %s has CREATE on the schema. `+
			"As the schema's owner, run: %s", found, owner, grant)
	}
	return fmt.Sprintf("%s As a superuser or a member of these roles, run: %s", found, strings.Join(statements, " "))
}

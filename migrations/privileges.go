package migrations

import (
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/database/objects"
	"github.com/millrace-go/millrace/internal/database/privilege"
)

const (
	// lastWithoutPrivileges is the last version whose upgrade needs the statements of Grants.
	lastWithoutPrivileges = 42
	// lastWithOwnGrants is the last migration that gives named roles their privileges itself. PUBLIC and the owner get none from it.
	lastWithOwnGrants = 60
)

//go:embed sql/extend_privileges.sql
var extendPrivilegesSQL string

// extendPrivileges returns the SQL that follows the migrations between two versions, and gives the privileges on what they have added.
//
// It also gives PUBLIC and the owner what they lack from earlier migrations. A named role gets a privilege only once, so that an
// administrator can revoke it.
func (m *migrator) extendPrivileges(from, to int) string {
	all := addedBy(m.scripts[lastWithoutPrivileges:to])
	recent := addedBy(m.scripts[min(max(from, lastWithOwnGrants), to):to])
	var marks, rows []string
	for _, mark := range privilege.Marks {
		marks = append(marks, fmt.Sprintf("('%s', '%s', '%s', '%s')", mark.Purpose, mark.Privilege, mark.Table, mark.Column))
		for _, r := range privilege.Of(mark.Purpose) {
			columns := r.Columns
			if len(columns) == 0 {
				columns = []string{""}
			}
			for _, column := range columns {
				if all.has(r.Object, column) {
					rows = append(rows, fmt.Sprintf("('%s', %t, '%s', '%s', '%s', '%s')",
						mark.Purpose, recent.has(r.Object, column), r.Kind, r.Object, r.Privilege, column))
				}
			}
		}
	}
	return strings.NewReplacer("{{marks}}", strings.Join(marks, ", "), "{{added}}", strings.Join(rows, ",\n          "),
		"{{tables}}", strings.Join(privilege.Tables, ";"), "{{sequences}}", strings.Join(privilege.Sequences, ";"),
		"{{functions}}", strings.Join(privilege.Functions, ";")).Replace(extendPrivilegesSQL)
}

// additions are names of objects, without a function's arguments, and of columns, as table.column.
type additions []string

var (
	comment     = regexp.MustCompile(`--.*`)
	alterTable  = regexp.MustCompile(`(?m)^alter table \{\{schema\}\}\.(\w+)([^;]*)`)
	addedColumn = regexp.MustCompile(`add column (?:if not exists )?(\w+)`)
)

func addedBy(scripts []script) additions {
	statements := comment.ReplaceAllString(upStatements(scripts), "")
	created := objects.CreatedBy(strings.ReplaceAll(statements, "create or replace ", "")) // a replaced object keeps its privileges
	added := slices.Concat(created.Relations, created.Functions)
	for _, altered := range alterTable.FindAllStringSubmatch(statements, -1) {
		for _, column := range objects.Find(addedColumn, altered[2]) {
			added = append(added, altered[1]+"."+column)
		}
	}
	return added
}

func (a additions) has(object, column string) bool {
	name, _, _ := strings.Cut(object, "(")
	return slices.Contains(a, name) || slices.Contains(a, name+"."+column)
}

package migrations

import (
	_ "embed"
	"regexp"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/database/objects"
	"github.com/millrace-go/millrace/internal/database/privilege"
)

var (
	//go:embed sql/free_names.sql
	freeNamesSQL string
	//go:embed sql/own_version_table.sql
	ownVersionTableSQL string
)

var (
	// usedConstraint matches a constraint that a migration finds by its name, which PostgreSQL may have chosen.
	usedConstraint = regexp.MustCompile(`(?:drop|on) constraint (\w+)`)
	// withoutArguments matches a name without parentheses. For a function, that fails if the schema has a second one of that name.
	withoutArguments = regexp.MustCompile(`\{\{schema\}\}\.(\w+)[^\w(]`)
)

// requireFreeNames returns SQL that fails if the schema has objects whose names the migrations after a version need.
func (m *migrator) requireFreeNames(version int) string {
	pending := upStatements(m.scripts[version:])
	needed := objects.CreatedBy(pending)
	earlier := objects.CreatedBy(upStatements(m.scripts[:version]))
	relations := without(slices.Concat(needed.Relations, needed.Indexes), slices.Concat(earlier.Relations, earlier.Indexes))

	// If a name is taken, PostgreSQL gives a sequence or a constraint another one, and Millrace would then use the wrong object.
	// A user's table keeps these names when it is renamed.
	var constraints []string
	if version == 0 {
		relations = append(relations, without(privilege.Sequences, []string{"schema_version_id_seq"})...)
		constraints = without(objects.Find(usedConstraint, pending), []string{"outbox_valid"}) // a migration gives that name itself
		constraints = append(constraints, "outbox_pkey")                                       // by this name, writers recognise a repeated event_id
	}

	var signatures, whole []string
	added := without(needed.Functions, earlier.Functions)
	bare := objects.Find(withoutArguments, pending)
	for _, signature := range privilege.Functions {
		name, _, _ := strings.Cut(signature, "(")
		switch {
		case !slices.Contains(added, name):
		case slices.Contains(bare, name):
			whole = append(whole, name)
		default:
			signatures = append(signatures, `"`+signature+`"`)
		}
	}
	return strings.NewReplacer("{{relations}}", strings.Join(relations, ","), "{{constraints}}", strings.Join(constraints, ","),
		"{{functions}}", strings.Join(whole, ","), "{{signatures}}", strings.Join(signatures, ",")).Replace(freeNamesSQL)
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

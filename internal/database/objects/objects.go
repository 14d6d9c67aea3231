// Package objects knows which tables, views, sequences and functions of a schema are Millrace's, and keeps them with one owner.
//
// The owner is the role that owns the outbox. A stray is an object of Millrace that another role owns. The names come from the
// text of the migrations, so a user's objects in the same schema are left alone.
package objects

import (
	_ "embed"
	"regexp"
	"slices"
	"strings"
)

// Names are names without their schema, sorted and each once.
type Names struct {
	Relations []string // tables, views and sequences
	Indexes   []string // without those that an operator may build beforehand, and those that PostgreSQL names
	Functions []string
}

// In each pattern, the group that matches is a name.
var (
	relation = regexp.MustCompile(`(?m)^create (?:or replace |unlogged )?(?:table|view|sequence) \S+\.(\w+)|^alter table \S+ rename to (\w+)`)
	index    = regexp.MustCompile(`(?m)^create (?:unique )?index (\w+) on |constraint (\w+) (?:unique|primary key)`)
	function = regexp.MustCompile(`(?m)^create (?:or replace )?function \S+?\.(\w+)|^alter function .* rename to (\w+)`)
)

// CreatedBy returns the names that the statements give to objects.
func CreatedBy(statements string) Names {
	var b strings.Builder // the patterns are slow, so they see only the lines that can match
	for line := range strings.Lines(statements) {
		if strings.HasPrefix(line, "create ") || strings.Contains(line, " rename to ") || strings.Contains(line, "constraint ") {
			b.WriteString(line)
		}
	}
	lines := b.String()
	return Names{Relations: Find(relation, lines), Indexes: Find(index, lines), Functions: Find(function, lines)}
}

// Find returns what the groups of a pattern match, sorted and each once.
func Find(pattern *regexp.Regexp, statements string) []string {
	var names []string
	for _, match := range pattern.FindAllStringSubmatch(statements, -1) {
		names = append(names, strings.Join(match[1:], ""))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

//go:embed sql/objects.sql
var objectsSQL string

// fill puts the query for these objects into a statement.
func (n Names) fill(statement string) string {
	query := strings.NewReplacer("{{relations}}", strings.Join(n.Relations, ","), "{{functions}}", strings.Join(n.Functions, ",")).Replace(objectsSQL)
	return strings.ReplaceAll(statement, "{{objects}}", query)
}

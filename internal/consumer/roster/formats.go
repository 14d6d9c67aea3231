package roster

import (
	"context"
	_ "embed"
	"maps"
	"slices"
	"strconv"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// FormatElsewhereSQL is the condition under which an event waits for a process that knows its format.
//
//go:embed sql/format_elsewhere.sql
var FormatElsewhereSQL string

const askedFormatSQL = " from (select $3::text as type, $4::bigint as format, $5::uuid as process) e"

// ID identifies the process in the table inbox_process.
func (p *Process) ID() string { return p.id }

// FormatElsewhere reports whether another live process may know a format, after a handler has said that it knows the type only up
// to the format known. From then on, this process declares that limit. So middleware, which has no declaration, refuses a format only
// once in each process.
func (p *Process) FormatElsewhere(ctx context.Context, consumer, topic, eventType string, format, known int) (elsewhere bool, err error) {
	if _, declared, err := p.Declared(ctx, consumer, topic); !declared || !p.limit(consumer, topic, eventType, known) {
		return false, err
	}
	statement := postgres.Statement("select "+FormatElsewhereSQL+askedFormatSQL, p.schema)
	err = postgres.QueryRow(ctx, p.db, statement, consumer, topic, eventType, format, p.id).Scan(&elsewhere)
	return elsewhere, err
}

// limit adds a type's newest format to a subscription, and reports whether it could. The names of types without a route of their own
// come from other programs, and must not spoil the declaration.
func (p *Process) limit(consumer, topic, eventType string, known int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.subscriptions[p.indexOf(consumer, topic)]
	if s.Formats[eventType] == known {
		return true
	}
	storable := strconv.QuoteToASCII(eventType) == `"`+storedType(eventType)+`"` && len(s.Formats) < maxSkippedTypes
	if !slices.Contains(s.Types, eventType) && (!s.Others || !storable) {
		return false
	}
	formats := map[string]int{} // callers of Declared still read the old map
	maps.Copy(formats, s.Formats)
	formats[eventType], s.Formats = known, formats
	return true
}

package inbox

// This file checks the query of event.QueueInsert, and splits it so that further rows can be added. For example,
//
//	insert into line (id, price) values ($1, $2) on conflict do nothing
//
// is split into the text before the row ($1, $2) and the text behind it. Two rows then become ($1, $2), ($3, $4) between these
// texts.

import (
	"errors"
	"fmt"
	"hash/maphash"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
)

// errNoRow refuses a query whose rows cannot be merged.
var errNoRow = errors.New("the query is not insert into ... values ($1, $2, ...), with nothing but its parameters in the row and perhaps \"on conflict\" " +
	"behind it, or has another number of arguments: use ExecContext")

// These patterns match the text that is allowed around a row. They accept quoted names, and the leading comment of generated
// queries.
var (
	// beforeRow matches the text up to the first parameter: INSERT INTO table [AS alias] [(columns)] [OVERRIDING ... VALUE] VALUES (
	beforeRow = regexp.MustCompile(`(?is)^(\s*--[^\n]*\n)*\s*insert\s+into\s+("[^"]*"|[\w.])+(\s+as\s+("[^"]*"|\w+))?\s*(\(("[^"]*"|[^"'()$;])*\))?\s*` +
		`(overriding\s+(system|user)\s+value\s*)?\bvalues\s*\(\s*$`)
	// behindRow matches the text after the last parameter: the closing parenthesis, and perhaps ON CONFLICT without parameters.
	behindRow = regexp.MustCompile(`(?is)^\s*\)\s*(on\s+conflict\b[^$;]*)?;?\s*$`)
	subquery  = regexp.MustCompile(`(?i)\bselect\b`)
)

// rowInsert is an insert of one row, to which more rows can be added.
type rowInsert struct {
	query          string
	before, behind string // the text around the row
	columns        int
}

// newRow checks and splits a query, and returns its row. It copies the arguments, because the caller may change them before the
// insert.
func newRow(query string, args []any) (insert rowInsert, row []any, err error) {
	if insert, err = rowInsertOf(query, len(args)); err != nil {
		return rowInsert{}, nil, err
	}
	row = make([]any, len(args))
	for n, arg := range args {
		if row[n], err = plainCopy(arg); err != nil {
			return rowInsert{}, nil, fmt.Errorf("$%d: %w", n+1, err)
		}
	}
	return insert, row, nil
}

// recentInserts is a cache of split queries, because splitting costs more than all the rest of queueing a row. A query's hash
// chooses its place, and it replaces the query that was there. So generated queries cannot make the cache grow.
var (
	recentInserts [256]atomic.Pointer[rowInsert]
	recentSeed    = maphash.MakeSeed()
)

// rowInsertOf is newRowInsert with the cache.
func rowInsertOf(query string, columns int) (rowInsert, error) {
	place := &recentInserts[maphash.String(recentSeed, query)%uint64(len(recentInserts))]
	known := place.Load()
	if known != nil && known.query == query && known.columns == columns {
		return *known, nil
	}
	insert, err := newRowInsert(query, columns)
	if err == nil {
		place.Store(&insert)
	}
	return insert, err
}

// newRowInsert splits a query around its row, which must be exactly ($1, $2, ...) with the given number of columns. It refuses a
// query whose other parts could depend on the row, because merging rows would change its result.
func newRowInsert(query string, columns int) (rowInsert, error) {
	// Cut the query at $1, $2 and so on. Only a comma may stand between two parameters. Afterwards, before is the text before $1, and
	// rest is the text after the last parameter.
	before, rest := "", query
	for n := range columns {
		text, behind, found := strings.Cut(rest, "$"+strconv.Itoa(n+1))
		switch {
		case !found:
			return rowInsert{}, errNoRow
		case n == 0:
			before = text
		case strings.TrimSpace(text) != ",":
			return rowInsert{}, errNoRow
		}
		rest = behind
	}
	if columns > maxParameters {
		return rowInsert{}, errNoRow
	}
	plainInsert := beforeRow.MatchString(before) && behindRow.MatchString(rest)
	if !plainInsert || subquery.MatchString(rest) {
		return rowInsert{}, errNoRow
	}
	// Remove the row's own parentheses, because writeRow writes them for each row.
	before = before[:strings.LastIndex(before, "(")]
	behind := rest[strings.Index(rest, ")")+1:]
	return rowInsert{query: query, columns: columns, before: before, behind: strings.TrimRight(behind, "; \n\t\r")}, nil
}

// maxRows returns how many rows of this query fit into one statement.
func (i rowInsert) maxRows() int { return min(maxRows, maxParameters/max(i.columns, 1)) }

// writeRow writes the placeholders of one row. others is the number of parameters before it: with 4 others and two columns, it
// writes ($5, $6).
func (i rowInsert) writeRow(to *strings.Builder, others int) {
	separator := "($"
	for n := range i.columns {
		to.WriteString(separator)
		to.WriteString(strconv.Itoa(others + n + 1))
		separator = ", $"
	}
	to.WriteString(")")
}

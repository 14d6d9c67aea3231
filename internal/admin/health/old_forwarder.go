package health

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/format/suggest"
)

// maxCounted is where the check of a forwarder's table stops counting rows.
const maxCounted = 100_000

// ForwarderBacklog is a table of Watermill's forwarder that has unsent rows.
type ForwarderBacklog struct {
	Table string // quoted, with its schema
	Rows  int64
}

// ForwarderLimits bound the work for each table.
type ForwarderLimits struct {
	Rows int64
	Time time.Duration // of one statement
}

// oldForwarder only warns, because the forwarder may still run, or belong to another service.
func (e *examination) oldForwarder(ctx context.Context) Result {
	if e.Forwarders == nil {
		return skipped("this program does not search the tables of watermill-sql")
	}
	// One locked or huge table must leave time for the others.
	backlogs, unknown, err := e.Forwarders(ctx, e.DB, e.config.Schema, ForwarderLimits{Rows: maxCounted, Time: e.config.Timeout / 3})
	if err != nil {
		return e.skip(ctx, err)
	}
	var unexamined string
	if len(unknown) > 0 {
		unexamined = fmt.Sprintf("; tables of watermill-sql that were not examined: %d, such as %s", len(unknown), unknown[0])
	}
	if len(backlogs) == 0 {
		return ok("found no unsent row in a table of Watermill's forwarder%s", unexamined)
	}
	var counts []string
	for _, b := range backlogs {
		count := fmt.Sprintf("%d in %s", b.Rows, b.Table)
		if b.Rows == maxCounted {
			count = "at least " + count
		}
		counts = append(counts, count)
	}
	return warning("unsent rows of Watermill's forwarder: %s%s. The relay does not send them. If a table is your service's "+
		"and its forwarder has stopped, import it. Begin with: millrace adopt plan --table %s",
		strings.Join(counts, ", "), unexamined, suggest.ShellWord(backlogs[0].Table))
}

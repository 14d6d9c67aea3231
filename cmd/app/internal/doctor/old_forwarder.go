package doctor

import (
	"context"
	"fmt"
	"strings"

	"github.com/millrace-go/millrace/cmd/app/internal/adopt"
	"github.com/millrace-go/millrace/internal/format/usertext"
)

// oldForwarder only warns, because the forwarder may still run, or belong to another service.
var oldForwarder = subject{
	names: []string{"watermill.forwarder"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "watermill.forwarder"
		// One locked or huge table must leave time for the others.
		limits := adopt.BacklogLimits{Rows: maxCounted, Time: e.config.Timeout / 3}
		backlogs, unknown, err := adopt.Backlogs(ctx, e.DB, e.config.Schema, limits)
		if err != nil {
			return nil, err
		}
		var unexamined string
		if len(unknown) > 0 {
			unexamined = fmt.Sprintf("; tables of watermill-sql that were not examined: %d, such as %s", len(unknown), unknown[0])
		}
		if len(backlogs) == 0 {
			return []Check{ok(name, "found no unsent row in a table of Watermill's forwarder%s", unexamined)}, nil
		}
		var counts []string
		for _, b := range backlogs {
			count := fmt.Sprintf("%d in %s", b.Rows, b.Table)
			if b.Rows == maxCounted {
				count = "at least " + count
			}
			counts = append(counts, count)
		}
		return []Check{warning(name, "unsent rows of Watermill's forwarder: %s%s. The relay does not send them. If a table is your service's "+
			"and its forwarder has stopped, import it. Begin with: millrace adopt plan --table %s",
			strings.Join(counts, ", "), unexamined, usertext.ShellWord(backlogs[0].Table))}, nil
	},
}

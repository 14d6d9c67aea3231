package console

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/millrace-go/millrace/internal/status/timers"
)

func (c *console) cancelTimer(ctx context.Context, ch *change) error {
	ch.Back = link("outbox")
	text := ch.page.filter("id")
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return fmt.Errorf("The id %q of a timer must be a whole number.", text)
	}
	gone := fmt.Errorf("Timer %d has fired, or was moved, replaced or cancelled.", id)
	if ch.apply {
		cancelled, err := timers.Cancel(ctx, c.db, ch.schema, []int64{id}, ch.by)
		if err == nil && len(cancelled) == 0 {
			return gone
		}
		return err
	}
	found, err := timers.List(ctx, c.db, ch.schema, timers.Filter{IDs: []int64{id}}, 1)
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return gone
	}
	ch.Summary = "the timer of " + found[0].String()
	ch.Count, ch.covered = 1, []string{text}
	ch.list(found[0].EventID, "due at "+found[0].DueAt.Format(time.RFC3339))
	ch.command("timers cancel", []string{text})
	return nil
}

package console

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/millrace-go/millrace/internal/admin/timers"
	"github.com/millrace-go/millrace/internal/chores"
)

func (c *console) cancelTimer(ctx context.Context, ch *change) error {
	ch.Back = link("outbox")
	text := ch.page.filter("id")
	id, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return fmt.Errorf("The id %q of a timer must be a whole number.", text)
	}
	found, err := timers.List(ctx, c.db, ch.schema, timers.Filter{IDs: []int64{id}}, 1)
	if err == nil && len(found) > 0 {
		found, err = perform(ctx, ch, chores.CancelTimers(c.db, ch.schema, found))
	}
	if err != nil || len(found) == 0 {
		return cmp.Or(err, fmt.Errorf("Timer %d has fired, or was moved, replaced or cancelled.", id))
	}
	ch.Summary = "the timer of " + found[0].String()
	ch.list(found[0].EventID, "due at "+found[0].DueAt.Format(time.RFC3339))
	ch.command("timers cancel", []string{text})
	return nil
}

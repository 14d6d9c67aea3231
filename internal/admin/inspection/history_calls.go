package inspection

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/admin/calls"
)

// readCalls adds the calls that have an outcome or are still being attempted. NewHistory has added the unknown ones.
func (r *History) readCalls(ctx context.Context, db *sql.DB, schema string) (err error) {
	r.Recorded, err = calls.OfEvent(ctx, db, schema, "", r.EventID)
	for _, c := range r.Recorded {
		switch {
		case c.DoneAt != nil:
			r.addCall("call done", *c.DoneAt, c.Consumer, c.Step, c.Key)
		case !slices.ContainsFunc(r.Calls, func(unknown calls.Call) bool { return unknown.Key == c.Key }):
			r.addCall("call begun", c.BegunAt, c.Consumer, c.Step, c.Key)
		}
	}
	return err
}

func (r *History) addCall(what string, at time.Time, consumer, step, key string) {
	r.add(Step{
		At: at, Source: "call", What: what, Consumer: consumer,
		Detail: map[string]any{"step": step, "idempotency_key": key}, Why: "step " + step + ", idempotency key " + key,
	})
}

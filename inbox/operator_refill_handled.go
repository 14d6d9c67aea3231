package inbox

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const reopenSQL = `select id, handled_at from {{schema}}.reopen_handled($1::text, $2::text, $3::text[], $4::timestamptz, $5::timestamptz)`

// handledBeforeSQL also works on tables that lack the column.
const handledBeforeSQL = `select (select (to_jsonb(i) ->> 'handled_before')::timestamptz from {{schema}}.inbox i where consumer = (select $1::text) and event_id = $2::text)`

// period excludes its end.
type period struct{ since, until time.Time }

// RefillHandled is for Millrace's own packages.
//
// It does what RefillAll does, but only for the events that took effect from since to before until, and it replaces their rows. until
// must be in the past. The events without a key are held and ordered like those of one key.
func (s *Store) RefillHandled(ctx context.Context, consumer, topic string, events []Event, places []int64, hold time.Duration, complete [][]byte,
	since, until time.Time) (added int, err error) {
	r := refilling{Store: s, consumer: consumer, topic: topic, events: events, places: places, hold: hold, complete: complete}
	r.handled = &period{since, until}
	return r.all(ctx)
}

// keyHashOf returns the hash of the key under which an event waits, or nil if it needs no order.
func (r *refilling) keyHashOf(e Event) []byte {
	if r.handled != nil {
		return e.waitHash()
	}
	return e.keyHash()
}

// reopen deletes the rows of handled events, and returns these events. It omits any other, because another refill has taken it, or
// because it was erased or purged since the plan.
func (r *refilling) reopen(ctx context.Context, tx *sql.Tx, rows []refillRow) ([]refillRow, error) {
	times := make(map[string]time.Time, len(rows))
	err := postgres.Each(ctx, tx, r.query(reopenSQL), []any{r.consumer, r.topic, idsOf(rows), r.handled.since, r.handled.until}, func(scan postgres.Scan) error {
		var id string
		var at time.Time
		err := scan(&id, &at)
		times[id] = at
		return err
	})
	for i := range rows {
		rows[i].HandledBefore = times[rows[i].ID].UTC()
	}
	return slices.DeleteFunc(rows, func(row refillRow) bool { return row.HandledBefore.IsZero() }), err
}

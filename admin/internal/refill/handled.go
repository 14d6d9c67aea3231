package refill

import (
	"context"
	_ "embed"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/period.sql
	periodSQL string
	//go:embed sql/took_effect.sql
	tookEffectSQL string
	//go:embed sql/named.sql
	namedSQL string
)

const clockSQL = `select {{schema}}.clock()`

// outboxAgeSQL reads the time, and for how many milliseconds the strictest cleaner keeps events. Without one, that is retention's default.
const outboxAgeSQL = `select {{schema}}.clock(), coalesce(min((policy ->> 'outbox_ms')::bigint), 14 * 86400000) from {{schema}}.retention_cleaner`

// Erased is the reason that Period gives for an erased event.
const Erased = "erased"

// period excludes its end.
type period struct {
	since, until time.Time
	ids          pq.StringArray // nil for all events
}

// SelectHandled makes Lacking return only events that took effect from since to before until, and that are among ids
// if there are any. It sets Ordered, and returns the database's time.
func (i *Inbox) SelectHandled(ctx context.Context, since, until time.Time, ids []string) (now time.Time, err error) {
	err = postgres.QueryRow(ctx, i.DB, i.query(clockSQL)).Scan(&now)
	i.period, i.Ordered = &period{since, until, slices.Compact(slices.Sorted(slices.Values(ids)))}, true
	return now, err
}

// Period returns the ids of the events that SelectHandled has selected. It counts the other rows of the period by the reason why they
// stay out.
func (i Inbox) Period(ctx context.Context) (ids []string, out map[string]int64, err error) {
	out = map[string]int64{}
	err = postgres.Each(ctx, i.DB, i.query("select event_id, verdict from (\n"+periodSQL+") p"), i.periodArgs(), func(scan postgres.Scan) error {
		var id, verdict string
		if err := scan(&id, &verdict); err != nil {
			return err
		}
		if verdict == "" {
			ids = append(ids, id)
		} else {
			out[verdict]++
		}
		return nil
	})
	return ids, out, err
}

func (i Inbox) periodArgs() []any {
	return []any{i.Consumer, i.Topic, i.period.since, i.period.until, i.period.ids}
}

// handledRecords is Records for the events that SelectHandled has selected.
func (i Inbox) handledRecords(ctx context.Context) ([]Row, error) {
	return postgres.Collect(ctx, i.DB, func(r *Row) []any { return []any{&r.ID, &r.Partition, &r.Offset, &r.time, &r.hash} },
		i.query("select event_id, kafka_partition, kafka_offset, record_time, payload_hash from (\n"+periodSQL+
			") p where verdict = '' and kafka_offset is not null order by kafka_partition, kafka_offset"), i.periodArgs()...)
}

// Named returns the ids of SelectHandled that have no row, and those whose rows lie outside its period.
func (i Inbox) Named(ctx context.Context) (unknown, outside pq.StringArray, err error) {
	err = postgres.QueryRow(ctx, i.DB, i.query(namedSQL), i.periodArgs()...).Scan(&unknown, &outside)
	return unknown, outside, err
}

// NearRetention returns how long the consumer's outbox keeps events. near says that an event of that time has less than a fifth of it
// left, or less than an hour.
func (i Inbox) NearRetention(ctx context.Context, written time.Time) (kept time.Duration, near bool, err error) {
	var now time.Time
	var milliseconds int64
	err = postgres.QueryRow(ctx, i.DB, i.query(outboxAgeSQL)).Scan(&now, &milliseconds)
	kept = time.Duration(milliseconds) * time.Millisecond
	return kept, now.Sub(written) > kept-max(kept/5, time.Hour), err
}

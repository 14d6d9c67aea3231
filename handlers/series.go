package handlers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers/internal/timetable"
	"github.com/millrace-go/millrace/internal/process/series"
)

// Every publishes the event on a schedule, given as a cron expression and a time zone, for as long as r runs. The schedule is called a
// series, and each of its events a tick.
//
//	err := dayEnded.Every(r, "berlin", "0 3 * * *", "Europe/Berlin", func(at time.Time) Day { return Day{At: at} })
//
// You can call Every in any number of processes: each tick is published once, by the database's clock. If ticks were missed because no
// process ran, only the last missed tick is published. A new series begins at its next scheduled time. The database role needs the
// privileges to write events.
//
// The key, "berlin" above, distinguishes several series of the same Event. It has 1 to 255 bytes of UTF-8. Keep it when you change the
// schedule. It is also the partition key, unless the event has an aggregate or a key of its own. If several databases send the series
// to one topic, give each its own key or event.Tenant. Otherwise their ticks have the same event_id, and consumers drop all but the
// first.
//
// The expression has the five fields of crontab, or is a name such as @daily. L as the day means the last day of the month. The zone is
// a name such as "UTC".
//
// When daylight saving skips an hour, a tick for 02:30 comes at 03:30. When it repeats an hour, the tick comes only at the first 02:30,
// unless the expression matches every hour.
//
// The function "value" returns a tick's payload. It gets the scheduled time, in the series' zone. Compute the payload from this time
// alone, because a tick that is repeated after a restore has the same event_id. If value panics or the outbox refuses the event, the
// process logs that and tries again each second.
func (e Event[T]) Every(r Registrar, key, cron, zone string, value func(at time.Time) T, attributes ...event.Attribute) error {
	table, err := timetable.Parse(cron, zone)
	errs := []error{err, e.Validate()}
	if value == nil {
		errs = append(errs, errors.New("the function for the payload is nil"))
	}
	if r == nil || r.Outbox() == nil || series.Of(r.Outbox()) == nil {
		errs = append(errs, errors.New("the Registrar has no outbox of a pipeline, router or test kit"))
	}
	if err = errors.Join(errs...); err == nil {
		to, attributes := r.Outbox(), slices.Clone(attributes)
		err = series.Of(to).Add(series.Series{
			Topic: e.Topic, Type: e.Type, Key: key,
			Next: table.Next,
			Publish: func(ctx context.Context, tick series.Tick) error {
				msg, err := e.message(ctx, value(tick.At), attributes)
				if err != nil {
					return err
				}
				event.WithID(tick.EventID(msg.Metadata[event.TenantKey]))(msg)
				msg.Metadata[event.TimeKey] = tick.Now.UTC().Format(time.RFC3339Nano)
				if _, keyed := event.Key(msg); !keyed {
					msg.Metadata[event.PartitionKeyKey] = key
				}
				return to.Publish(e.Topic, msg)
			},
		})
	}
	if err != nil {
		return fmt.Errorf("handlers: series %q of %s: %w", key, e.Type, err)
	}
	return nil
}

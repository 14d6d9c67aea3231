package progress

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"

	"github.com/millrace-go/millrace/internal/database/eventlog"
)

// ErrSwitched says that the cursors no longer tell how far consumers have come.
var ErrSwitched = errors.New("the database has switched to Kafka: start this program again with Kafka's brokers")

// Cursors is Consumers for a database whose broker is PostgreSQL. Each topic has one partition, and its reader is the only member.
func Cursors(ctx context.Context, db *sql.DB, schema string) (all []Consumer, err error) {
	lags, err := eventlog.Lags(ctx, db, schema)
	if err != nil || len(lags) == 0 {
		return nil, err
	}
	if inUse, err := eventlog.InUse(ctx, db, schema); err != nil || !inUse {
		return nil, cmp.Or(err, ErrSwitched)
	}
	known, err := knownConsumers(ctx, db, schema)
	for _, c := range known {
		n := slices.IndexFunc(lags, func(l eventlog.Lag) bool { return l.Consumer == c.Name && l.Topic == c.Topic })
		if n < 0 {
			continue
		}
		l := lags[n]
		// Deleted events just after the cursor are no lag.
		c.Partitions = []Partition{{Topic: l.Topic, Committed: l.End - l.Events, End: l.End}}
		c.Oldest = l.Age
		c.Reader = l.Reader
		if l.Reader != "" {
			c.Members = 1
		}
		all = append(all, c)
	}
	return all, err
}

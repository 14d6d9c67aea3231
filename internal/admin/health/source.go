package health

import (
	"cmp"
	"context"
	"database/sql"
	"embed"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/admin/reading"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/retention"
)

// The readings stop counting at these numbers.
const (
	maxTimers    = 10_000 // of one state
	maxCallers   = 1000   // consumers with unknown calls
	maxDead      = 100_000
	maxSkips     = 10_000 // of one type
	maxSkipTypes = 10
)

//go:embed sql
var files embed.FS

// Source reads the facts of a verdict from PostgreSQL, with the operator's privileges. The cost of each reading has a bound.
type Source struct {
	db      *sql.DB
	schema  string
	outbox  outboxstore.Reader
	store   *inboxstore.Store
	cleaner *retention.Cleaner // only reads the pace
}

// NewSource runs no statement. upkeep names the schema, and says what is kept if no cleaner has recorded its settings.
func NewSource(db *sql.DB, upkeep retention.Config) (*Source, error) {
	schema := upkeep.Schema
	s := &Source{db: db, schema: schema, outbox: outboxstore.NewReader(db, schema)}
	var errs [2]error
	s.store, errs[0] = inboxstore.NewStore(db, inboxstore.Config{Schema: schema})
	s.cleaner, errs[1] = retention.NewCleaner(db, upkeep, nil)
	return s, cmp.Or(errs[:]...)
}

// Flow reads the present figures, and the facts of all checks that have alerts.
func (s *Source) Flow(ctx context.Context) (f Flow, err error) {
	if err = reading.Run(ctx, s.db, s.schema, files, func(r *reading.Reader) { f.read(ctx, r) }); err != nil {
		return f, err
	}
	if f.Alone, err = eventlog.InUse(ctx, s.db, s.schema); f.Alone {
		f.cursors, err = progress.Cursors(ctx, s.db, s.schema)
	}
	if err == nil {
		f.PausedConsumers, err = s.store.Pauses(ctx)
	}
	for _, c := range checks() {
		if err == nil && c.read != nil {
			err = c.read(s, ctx, &f)
		}
	}
	f.AtLeast = f.Pending >= maxPending || len(f.Held) > 0
	return f, err
}

// Sample samples the events of a period that ends now.
func (s *Source) Sample(ctx context.Context, period time.Duration) (taken Sample, err error) {
	err = reading.Run(ctx, s.db, s.schema, files, func(r *reading.Reader) { taken.read(ctx, r, period) })
	return taken, err
}

// Read reads all that Judge needs of this database, for a caller that shares no reading. client may be nil. Read returns no error if
// only the dead letters or Kafka cannot be read: the Inflow has those errors.
func (s *Source) Read(ctx context.Context, client *kgo.Client) (out Outflow, in Inflow, err error) {
	limited, cancel := context.WithTimeout(ctx, reading.Timeout)
	defer cancel()
	f, err := s.Flow(limited)
	if err != nil {
		return out, in, err
	}
	sample, err := s.Sample(limited, time.Hour)
	if err != nil {
		return out, in, err
	}
	dead, more, deadErr := countDead(limited, s.db, s.schema)
	k, kafkaErr := ReadKafka(ctx, client, f.Consumers)
	in = NewInflow(f, dead, k)
	in.MoreGroups, in.GroupsError, in.KafkaError = more, deadErr, kafkaErr
	return NewOutflow(f, sample, kafkaErr), in, nil
}

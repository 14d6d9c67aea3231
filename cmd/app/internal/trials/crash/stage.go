package crash

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/internal/tools/recording"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/lab"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

const (
	partitions = 3
	lease      = time.Second

	// patience is the longest wait for one step, also on a busy machine.
	patience = time.Minute

	// groupPatience is the longest wait for a consumer group. The embedded broker keeps no session for a member that died while
	// joining. Each such member blocks the group for one rebalance timeout, which is a minute.
	groupPatience = 4 * time.Minute

	// successorName is the name prefix of a relay that replaces another.
	successorName = "successor"

	// journalSuffix is added to the stage's schema to name the journal's schema.
	journalSuffix = "_journal"
)

// stage holds the schema, topics, consumer group and processes of one case.
type stage struct {
	db      *sql.DB
	dsn     string
	brokers kafka.Connection
	log     io.Writer

	onPostgres bool
	keptLog    []lab.Record // see keepLog

	name    string // of schema, topic and group
	schema  string // quoted
	journal *recording.Journal

	shards    int
	batch     int
	maxBytes  int    // the largest record that relays send
	fail      string // how consumers fail
	watched   bool   // a trigger records deletions from the outbox
	processes []*process
	unwell    []string // processes that did not end as they should

	stopPulse func() error // nil until watchLeases
	unkept    []string     // the violations that proveLeases has found

	reconciled int64 // operations, by the last run of the ledger

	mu       sync.Mutex
	asked    map[int]bool // operations
	attempts []lab.Operation
	faults   []lab.Fault
	kills    int
}

func newStage(c Config, name string) (*stage, error) {
	journal, err := recording.NewJournal(recording.JournalConfig{Schema: name + journalSuffix})
	return &stage{
		db: c.DB, dsn: c.DatabaseURL, brokers: c.Brokers, log: c.WorkerLog, journal: journal, name: name, schema: pq.QuoteIdentifier(name),
		onPostgres: c.OnPostgres, shards: cmp.Or(c.Shards, DefaultShards),
	}, err
}

// set creates the topics and, if tables is set, the tables. It ignores an interrupt: a server might still complete a cancelled
// request after clear has run.
func (s *stage) set(ctx context.Context, tables bool) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	if tables {
		if err := migrations.Up(ctx, s.db, migrations.Config{Schema: s.name, Shards: s.shards}); err != nil {
			return err
		}
		if err := s.tables(ctx); err != nil {
			return err
		}
	}
	if s.onPostgres {
		return nil
	}
	return broker.CreateTopics(ctx, s.brokers, partitions, nil, s.topics()...)
}

func (s *stage) tables(ctx context.Context) error {
	if s.onPostgres {
		if _, err := s.db.ExecContext(ctx, inSchema(s.name, chooseSQL)); err != nil {
			return err
		}
	}
	if err := s.journal.Create(ctx, s.db); err != nil {
		return err
	}
	if err := s.journal.Watch(ctx, s.db, s.name); err != nil {
		return err
	}
	return s.watchLeases(ctx)
}

func (s *stage) topics() []string { return []string{s.name, s.name + ".dlq"} }

// clear stops the remaining workers and removes tables and topics.
func (s *stage) clear(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	for _, p := range s.processes {
		p.kill()
	}
	var pulseErr error
	if s.stopPulse != nil {
		pulseErr = s.stopPulse()
	}
	schemas := []string{s.schema, pq.QuoteIdentifier(s.name + otherSuffix), pq.QuoteIdentifier(s.name + otherSuffix + journalSuffix)}
	_, err := s.db.ExecContext(ctx, "drop schema if exists "+strings.Join(schemas, ", ")+" cascade")
	err = errors.Join(pulseErr, err, s.journal.Drop(ctx, s.db))
	if s.onPostgres {
		return err
	}
	// Killed members stay in their group for some time. Such a group is harmless without topics and expires by itself.
	groups := []string{s.name}
	if empty, describeErr := s.hasMembers(ctx, 0); describeErr != nil || !empty {
		groups = nil
	}
	return errors.Join(err, broker.DeleteTopics(ctx, s.brokers, groups, s.topics()))
}

// start starts a worker on this stage.
func (s *stage) start(spec workerSpec) (*process, error) {
	spec.DSN, spec.Schema, spec.Brokers, spec.Topic, spec.Group = s.dsn, cmp.Or(spec.Schema, s.name), s.brokers.Brokers, s.name, s.name
	spec.Lease, spec.Batch, spec.OnPostgres, spec.Shards = lease, s.batch, s.onPostgres, s.shards
	if spec.Role == consumerRole {
		spec.Fail = s.fail
		if spec.Batch == 1 {
			spec.Batch = 0
		}
	}
	spec.MaxBytes = cmp.Or(spec.MaxBytes, s.maxBytes)
	if spec.Name == successorName { // Each successor needs a name that no dead relay has.
		spec.Name += "-" + uuid.NewString()[:8]
	}
	p, err := start(spec, s.log, func(said word) { s.recordReport(spec.Role, said) })
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.processes = append(s.processes, p)
	return p, nil
}

// recordReport records a writer's outcomes and the time of a worker's fault.
func (s *stage) recordReport(from role, said word) {
	if said.Reached {
		s.injected(from, said.At)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, operation := range said.Operations {
		s.attempt(operation, said.Outcome)
	}
}

func (s *stage) attempt(operation int, outcome lab.Outcome) {
	id, version := aggregateOf(operation)
	s.attempts = append(s.attempts, lab.Operation{
		ID: fmt.Sprint(operation), Attempt: len(s.attempts), Aggregate: lab.Aggregate{Type: aggregateType, ID: id}, Version: version,
		EventIDs: []string{eventID(operation)}, Outcome: outcome,
	})
}

// injected records a fault that the lab causes. Only relays send, so the fault of another worker explains no duplicate.
func (s *stage) injected(into role, at time.Time) {
	if into != relayRole {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = append(s.faults, lab.Fault{From: at, Until: at.Add(aftermath), What: "injected into a relay"})
}

// ask adds operations for write to apply.
func (s *stage) ask(operations []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.asked == nil {
		s.asked = map[int]bool{}
	}
	for _, operation := range operations {
		s.asked[operation] = true
	}
}

// open returns the unacknowledged operations in order.
func (s *stage) open() []int {
	s.mu.Lock()
	defer s.mu.Unlock()
	rest := maps.Clone(s.asked)
	for _, a := range s.attempts {
		if a.Outcome == lab.OK {
			var operation int
			_, _ = fmt.Sscan(a.ID, &operation)
			delete(rest, operation)
		}
	}
	return slices.Sorted(maps.Keys(rest))
}

// write starts writers until all open operations are acknowledged.
func (s *stage) write(ctx context.Context) error {
	for deadline := time.Now().Add(patience); ; {
		open := s.open()
		if len(open) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%d operations can not be carried out", len(open))
		}
		writer, err := s.start(workerSpec{Role: writerRole, Operations: open, PerTransaction: s.perTransaction()})
		if err != nil {
			return err
		}
		if err := await(ctx, writer.exited); err != nil {
			return err
		}
	}
}

// perTransaction returns the number of operations in a transaction. With batching, it is higher so that batches fill.
func (s *stage) perTransaction() int {
	if s.batch > 1 {
		return 12
	}
	return 1
}

func (s *stage) count(ctx context.Context, query string, args ...any) (n int, err error) {
	err = s.db.QueryRowContext(ctx, inSchema(s.name, query), args...).Scan(&n)
	return n, err
}

// inSchema puts the names of a stage's schema and of its journal into a statement.
func inSchema(name, query string) string {
	return strings.NewReplacer("{{schema}}", pq.QuoteIdentifier(name), "{{journal}}", pq.QuoteIdentifier(name+journalSuffix)).Replace(query)
}

// is says whether a count is n.
func (s *stage) is(n int, query string, args ...any) func(context.Context) (bool, error) {
	return func(ctx context.Context) (bool, error) {
		got, err := s.count(ctx, query, args...)
		return got == n, err
	}
}

//go:embed sql/cleaned_watch.sql
var cleanedWatchSQL string

// clean deletes the events that are proven.
func (w *worker) clean(ctx context.Context) error {
	cleaner, err := retention.NewCleaner(w.db, retention.Config{
		Schema: w.Schema, Outbox: time.Millisecond, Lease: time.Second, BatchSize: 10, Pause: time.Millisecond,
	}, w.logger)
	if err != nil {
		return err
	}
	return until(ctx, patience, func(ctx context.Context) (bool, error) {
		result, err := cleaner.Clean(ctx)
		if errors.Is(err, retention.ErrHeld) { // A killed worker still has the lease.
			return false, nil
		}
		return result.Stopped == "", err
	})
}

// crashCleaner proves all events, crashes a cleaner and checks that its successor deletes them. It then writes more events.
func (t *turn) crashCleaner(ctx context.Context) error {
	if _, err := t.db.ExecContext(ctx, inSchema(t.name, cleanedWatchSQL)); err != nil {
		return err
	}
	t.watched = true
	if err := errors.Join(t.keepLog(ctx), t.balance(ctx)); err != nil {
		return err
	}
	if err := t.crash(ctx, workerSpec{Role: cleanRole}); err != nil {
		return err
	}
	left, err := t.count(ctx, "select count(*) from {{schema}}.outbox")
	if err != nil {
		return err
	}
	cleaned, err := t.count(ctx, "select count(*) from {{journal}}.cleaned")
	if err != nil {
		return err
	}
	t.result.Observed["cleaned"] = cleaned
	if left > 0 || cleaned != operations {
		t.result.add(fmt.Sprintf("%d events are cleaned up, and %d are left", cleaned, left))
	}
	t.ask(numbers(operations, 2*operations))
	return t.write(ctx)
}

// cleaned returns the deleted events, as the trigger recorded them.
func (s *stage) cleaned(ctx context.Context) (eventIDs []string, err error) {
	if !s.watched {
		return nil, nil
	}
	err = s.db.QueryRowContext(ctx, "select coalesce(array_agg(event_id), '{}') from "+pq.QuoteIdentifier(s.name+journalSuffix)+".cleaned").
		Scan(pq.Array(&eventIDs))
	return eventIDs, err
}

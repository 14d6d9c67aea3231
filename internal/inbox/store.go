package inbox

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// Store reads and writes the inbox. It keeps no events in memory and is safe for concurrent use.
type Store struct {
	db         *sql.DB
	schema     string
	statements sync.Map // the results of SQL, by template
	noPrepare  bool
	isolation  Isolation
	logger     watermill.LoggerAdapter
	pool       *pool    // what all Stores on db share
	insertRow  prepared // mark.sql, which inserts the row of a new event, as a prepared statement

	// The subscriptions of a Subscriber share its Store, so that they log an outage of the database only once.
	failing atomic.Int32 // the number of subscriptions whose last claim has failed
	outage  outage.Log

	incarnation atomic.Pointer[incarnation] // the run of the database server that was seen last; a change shows a restart
}

// NewStore returns a Store that uses db and never closes it. NewStore itself does not contact the database.
func NewStore(db *sql.DB, config Config) (*Store, error) {
	config.setDefaults()
	err := config.Validate()
	if db == nil {
		err = errors.Join(errors.New("the database is missing"), err)
	}
	if err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	s := &Store{db: db, schema: config.Schema, noPrepare: config.NoPrepare, isolation: config.Isolation, logger: config.Logger, pool: poolOf(db)}
	s.insertRow = newPrepared(s.SQL(markSQL))
	return s, nil
}

// DB returns the pool that the Store uses.
func (s *Store) DB() *sql.DB { return s.db }

// Schema returns the schema of the tables.
func (s *Store) Schema() string { return s.schema }

// SQL returns the statement for a template, with {{schema}} and the other placeholders filled in. It keeps the result, so that
// later events allocate nothing for it.
func (s *Store) SQL(template string) string {
	known, _ := s.statements.Load(template)
	if statement, ok := known.(string); ok {
		return statement
	}
	statement := postgres.Statement(template, s.schema)
	s.statements.Store(template, statement)
	return statement
}

// Config says where the inbox is, and how a Store uses it.
type Config struct {
	// Schema is the schema of the tables: up to 63 lower-case letters, digits and underscores. The default is DefaultSchema.
	Schema string
	// NoPrepare keeps the Store from sending PREPARE, EXECUTE and SET. Set it behind a pooler that pins a session when it sees them,
	// such as RDS Proxy. Limits are still set for each transaction, with set_config. The default is false.
	NoPrepare bool
	// Isolation is the level of the transactions in which effects run. The default is that of the database.
	Isolation Isolation
	// Logger gets an error for each event whose effect has ended its transaction, and one for two topics that have the same event_id.
	// These errors mean that an event may not have taken effect, or only in part. So the default is not silent, and writes to standard
	// error.
	Logger watermill.LoggerAdapter
}

func (c *Config) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.Isolation = cmp.Or(c.Isolation, DatabaseDefault)
	c.Logger = guard.OrStandardError(c.Logger)
}

// Validate returns an error that names every invalid field.
func (c Config) Validate() error {
	c.setDefaults()
	return errors.Join(postgres.ValidateSchema(c.Schema), c.Isolation.validate())
}

// Limits bound one transaction, so that a frozen or lost process cannot hold an event for ever.
type Limits struct {
	// HandlerTimeout limits the effect, unless its context has an earlier deadline. The default is 30 s.
	HandlerTimeout time.Duration
	// IdleTimeout is how long the transaction may run no statement before the server ends it. The default is the effect's time plus
	// 15 s. Keep it above your handler's longest pause between statements, or healthy handlers fail.
	IdleTimeout time.Duration
	// LockTimeout is how long any statement waits for a lock, including your handler's statements. The default is 10 s. If another
	// process is handling the same event, a delivery waits this long before it is tried again.
	//
	// Waiting for a lock does not count as an attempt. So that no other limit ends the wait first, your handler's statements may wait
	// less than LockTimeout:
	//   - They wait for at most a third of the session's statement_timeout.
	//   - If LockTimeout is above two thirds of the effect's time, they wait for a third of that time.
	//
	// A wait that begins late can still run into one of those limits. It then counts as an attempt, unless the server reports in
	// English that the statement waited for a row.
	LockTimeout time.Duration
}

// idleMargin is added to an effect's budget to get the default of Limits.IdleTimeout.
const idleMargin = 15 * time.Second

// longestEffect keeps an effect's budget and idleMargin within PostgreSQL's time limits, which end below 25 days.
const longestEffect = 24 * 24 * time.Hour

func (l *Limits) setDefaults() {
	l.HandlerTimeout = min(cmp.Or(l.HandlerTimeout, 30*time.Second), longestEffect)
	l.LockTimeout = cmp.Or(l.LockTimeout, 10*time.Second)
}

// Validate returns an error that names every invalid field.
func (l Limits) Validate() error {
	return errors.Join(
		NotNegative("HandlerTimeout", l.HandlerTimeout),
		NotNegative("IdleTimeout", l.IdleTimeout),
		NotNegative("LockTimeout", l.LockTimeout))
}

// budgetLeft returns how long an effect may take if it starts now: HandlerTimeout, or the time until ctx ends if that is shorter.
func (l Limits) budgetLeft(ctx context.Context) time.Duration {
	allowed := l.HandlerTimeout
	if deadline, ok := ctx.Deadline(); ok {
		allowed = min(allowed, max(time.Until(deadline), 0))
	}
	return allowed
}

// effectLockMS returns the lock_timeout for the statements of an effect, in milliseconds. It is at least 1, because 0 means no
// limit.
//
// A wait for a lock should end by lock_timeout, which counts as no attempt, and not by the end of the budget. So a LockTimeout
// above two thirds of the budget is cut to one third. It is a third because PostgreSQL may wait for two locks to get one contended
// row, and each wait has the full limit. For example, the default of 10 s stays with a budget of 30 s, and becomes 4 s with a
// budget of 12 s.
func (l Limits) effectLockMS(budget time.Duration) int64 {
	wait := l.LockTimeout
	twoThirds := budget - budget/3
	if wait > twoThirds {
		wait = budget / 3
	}
	return max(wait.Milliseconds(), 1)
}

// ending is the work of a transaction of Settle. It must store the event e, and not a copy that it has captured, because Settle
// changes e between its tries.
type ending func(tx *sql.Tx, e Event) (Outcome, error)

// Settle runs end in a short transaction of its own, to end a delivery without an effect. doing names the operation in errors.
//
// A failed event must be stored even if the database's encoding, such as LATIN1, lacks one of its characters. So Settle tries up to
// three times: with the event as it is, then with headers and error texts in ASCII, and last with a hash in place of the id.
func (s *Store) Settle(ctx context.Context, e Event, doing string, end ending) (Outcome, error) {
	if err := e.Validate(); err != nil {
		return 0, fmt.Errorf("inbox: %w", err)
	}
	refused := func(err error) bool { return errors.Is(err, ErrInfrastructure) && postgres.Unencodable(err) }
	outcome, err := s.trySettle(ctx, e, doing, end)
	if refused(err) {
		e.ascii = true
		outcome, err = s.trySettle(ctx, e, doing, end)
	}
	if refused(err) && e.idRefused(err) { // the refused character may be in the id
		e.ID = fmt.Sprintf("unencodable:%x", sha256.Sum256([]byte(e.ID)))
		outcome, err = s.trySettle(ctx, e, doing, end)
	}
	return outcome, err
}

// trySettle is one transaction of Settle. It reports a failure of BEGIN or COMMIT as an outage.
func (s *Store) trySettle(ctx context.Context, e Event, doing string, end ending) (Outcome, error) {
	var outcome Outcome
	var failed error // the error of end stays as it is, because only end knows whether it is an outage
	// A user's hook on the pool may refuse a connection to this event's context. With Bookkeeping, the event is stored anyway.
	// ownTx sets no time limits, because the first statement of end does that.
	err := ownTx.Run(postgres.Bookkeeping(ctx), s.db, func(tx *sql.Tx) error {
		outcome, failed = end(tx, e)
		return failed
	})
	switch {
	case failed != nil:
		return 0, failed
	case err != nil:
		return 0, infrastructure(doing, err)
	}
	// If ctx has ended during the commit, the server may have stopped waiting for its standby. The commit is then not certain to
	// last.
	if err := postgres.Confirmed(ctx, nil); err != nil {
		return 0, infrastructure(doing, errors.Join(ErrOutcomeUnknown, err))
	}
	return outcome, nil
}

// Commit commits unless ctx has ended. If the answer is lost, the error wraps ErrOutcomeUnknown.
func Commit(ctx context.Context, tx *sql.Tx) error {
	// Check ctx first. Once Commit has been called, its error does not tell whether COMMIT was sent.
	if err := ctx.Err(); err != nil {
		return err
	}
	err := tx.Commit()
	if err != nil && failure.OutcomeUnknown(err) {
		err = errors.Join(ErrOutcomeUnknown, err)
	}
	return err
}

// settleArgs returns $1 to $4 of every statement that begins a transaction of Settle: the idle limit, the lock limit, the consumer
// and the event's id. The statement sets both limits itself, which saves a round trip.
func settleArgs(e Event) []any {
	return []any{postgres.Milliseconds(postgres.SettleTimeout), postgres.Milliseconds(postgres.SettleTimeout), e.Consumer, e.ID}
}

// NotNegative returns an error that names a field of a configuration, if its value is negative.
func NotNegative[N int | time.Duration](field string, value N) error {
	if value < 0 {
		return errors.New(field + " is negative")
	}
	return nil
}

package switchover

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// steps runs the transactions of one switch, of the carrier or of the broker.
type steps struct {
	db      *sql.DB
	by      inbox.By
	schema  string
	timeout time.Duration
	refusal error // what refuse wraps

	deadline time.Time
	found    obstacles
}

func (s *steps) validate(dryRun bool) (err error) {
	if !dryRun {
		err = s.by.Validate()
	}
	if s.db == nil {
		err = errors.Join(err, errors.New("the database is missing"))
	}
	return err
}

// refuse returns an error if there are obstacles.
func (s *steps) refuse(found obstacles) error {
	if len(found) == 0 {
		return nil
	}
	s.found = found
	return fmt.Errorf("%w:\n  %s", s.refusal, strings.Join(found, "\n  "))
}

// inTransaction runs a step, and repeats it until the deadline while others are in its way.
func (s *steps) inTransaction(ctx context.Context, step func(context.Context, *sql.Tx) error) error {
	limited := postgres.Tx{Idle: postgres.SettleTimeout, Lock: lockWait, Durable: true, Planning: postgres.Uncompiled}
	for {
		err := limited.Run(ctx, s.db, func(tx *sql.Tx) error { return step(ctx, tx) })
		var inTheWay string
		switch state := postgres.State(err); {
		case state == postgres.LockNotAvailable, state == postgres.Deadlock:
			inTheWay = "an open transaction holds the outbox. Find it with: millrace doctor"
		case errors.Is(err, errConnectorBehind):
			inTheWay = err.Error()
		default:
			return err
		}
		if time.Now().After(s.deadline) {
			return s.refuse(obstacles{fmt.Sprintf("after %s, %s", s.timeout, inTheWay)})
		}
		if err := backoff.Sleep(ctx, retryPause); err != nil {
			return err
		}
	}
}

type statement struct {
	template string
	args     []any
}

func stmt(template string, args ...any) statement { return statement{template, args} }

func (s *steps) execute(ctx context.Context, tx *sql.Tx, statements ...statement) error {
	for _, one := range statements {
		if _, err := tx.ExecContext(ctx, s.query(one.template), one.args...); err != nil {
			return err
		}
	}
	return nil
}

func (s *steps) readWaiting(ctx context.Context, db postgres.Querier) (w waiting, err error) {
	err = carriers.ScanJSON(postgres.QueryRow(ctx, db, s.query(carriers.UnsettledSQL+waitingSQL)), &w)
	return w, err
}

func (s *steps) query(statement string) string { return postgres.Statement(statement, s.schema) }

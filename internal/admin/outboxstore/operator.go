package outboxstore

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/operator_audit.sql
var operatorAuditSQL string

// operatorControlSQL makes the relays read parked rows and pauses again after the transaction commits.
const operatorControlSQL = `update {{schema}}.outbox_control set version = version + 1`

var (
	// ErrNotParked means that the event is not parked. It was sent, or no relay has had a reason to park it.
	ErrNotParked = kind.Conflict.New("not parked")

	// ErrWrongState means that the parked event's state does not allow the operation. The error's text says what you can do
	// instead.
	ErrWrongState = kind.Conflict.New("not possible in this state")

	// ErrUnexpectedCount means that the number of events to change differs from Operation.Expect. Nothing was changed.
	ErrUnexpectedCount = sentinel.New(sentinel.UnexpectedCount, "not the expected number of events")

	// ErrPaused means that the topic or aggregate is paused already.
	ErrPaused = kind.Conflict.New("paused already")

	// ErrNotPaused means that the topic or aggregate is not paused.
	ErrNotPaused = kind.NotFound.New("not paused")
)

// Operator counts the outbox's events and changes what relays do with them. A change and its audit rows commit together.
type Operator struct {
	db     *sql.DB
	config OperatorConfig
	reader Reader
}

// OperatorConfig names the schema, and the actor for the audit. An Operator without an actor only reads.
type OperatorConfig struct {
	Schema string
	Actor  string
}

func (c *OperatorConfig) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
}

// Validate returns an error that lists every invalid field.
func (c OperatorConfig) Validate() error {
	c.setDefaults()
	errs := []error{postgres.ValidateSchema(c.Schema)}
	if !postgres.IsText(c.Actor) {
		errs = append(errs, errors.New("Actor has a NUL byte or invalid UTF-8"))
	}
	return errors.Join(errs...)
}

// NewOperator returns an Operator. It does not access the database and never closes db.
func NewOperator(db *sql.DB, config OperatorConfig) (*Operator, error) {
	config.setDefaults()
	err := config.Validate()
	if db == nil {
		err = errors.Join(errors.New("the database is missing"), err)
	}
	if err != nil {
		return nil, fmt.Errorf("outbox: operator: %w", err)
	}
	return &Operator{db: db, config: config, reader: NewReader(db, config.Schema)}, nil
}

func (o *Operator) sql(statement string) string {
	return postgres.Statement(statement, o.config.Schema)
}

// audited is an audit entry to be written.
type audited struct {
	Subject string         `json:"subject"`
	Detail  map[string]any `json:"detail"`
}

// audit finishes a change. It writes the audit entries and raises the control version, so that relays notice the change.
func (o *Operator) audit(ctx context.Context, tx *sql.Tx, action, reason string, lines []audited) error {
	list, err := json.Marshal(lines)
	if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, o.sql(operatorAuditSQL), o.config.Actor, "outbox."+action, reason, string(list)); err != nil {
		return outboxdb.Explain(err)
	}
	return outboxdb.Explain(postgres.OnlyRow(ctx, tx, operatorControlSQL, o.config.Schema, "outbox_control"))
}

// changeControl makes and audits a change that applies to all relays. A dry run makes the change and rolls it back.
func (o *Operator) changeControl(ctx context.Context, action, reason string, dryRun bool, change func(ctx context.Context, tx *sql.Tx) (audited, error)) error {
	if o.config.Actor == "" {
		return fmt.Errorf("outbox: %s: %w", action, errors.New("OperatorConfig.Actor is missing"))
	}
	errDryRun := errors.New("dry run")
	err := readCommitted(ctx, o.db, func(ctx context.Context, tx *sql.Tx) error {
		line, err := change(ctx, tx)
		switch {
		case err != nil:
			return err
		case dryRun:
			return errDryRun
		}
		return o.audit(ctx, tx, action, reason, []audited{line})
	})
	if err != nil && !errors.Is(err, errDryRun) {
		return fmt.Errorf("outbox: %s: %w", action, err)
	}
	return nil
}

// changedOne returns the statement's error. If the statement changed no row, it returns the error "nothing", prefixed with "of".
func changedOne(result sql.Result, err error, of string, nothing error) error {
	n, err := postgres.Affected(result, err)
	if err == nil && n == 0 {
		return fmt.Errorf("%s: %w", of, nothing)
	}
	return outboxdb.Explain(err)
}

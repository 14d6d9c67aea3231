package outbox

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/home"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/envelope"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/format/stored"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// Conflict describes an event that PublishNew did not write.
type Conflict struct {
	// EventID is the event that was not written.
	EventID string

	// StoredID is the conflicting event in the outbox. It equals EventID if the same event was written before. Otherwise it is
	// another event with the same version of the aggregate.
	StoredID string
}

// ErrConflict means that the outbox already has an event with the same event_id, or with the same type, topic and aggregate
// version. The error also wraps the driver's error. PostgreSQL has aborted the transaction, so roll it back, completely or to a
// savepoint. Use PublishNew if you expect conflicts.
var ErrConflict = outboxdb.ErrConflict

// writer writes events for Publisher and ContextPublisher.
type writer struct {
	config PublisherConfig
	logger watermill.LoggerAdapter
	closed atomic.Bool
	owner  home.Homed // nil for a Publisher
}

func newWriter(config PublisherConfig, logger watermill.LoggerAdapter) (*writer, error) {
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("outbox: publisher: %w", err)
	}
	config.setDefaults()
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	envelope.SelfTest(logger)
	delaySelfTest(logger)
	if err := config.ignored(); err != nil {
		logger.Error("A setting is ignored", err, nil)
	}
	return &writer{config: config, logger: logger}, nil
}

// publish writes the messages or fails.
func (w *writer) publish(tx txcontext.Tx, topic string, messages []*message.Message) (err error) {
	if topic, messages, err = w.config.open(topic, messages); err != nil {
		return err
	}
	if messages, err = followup.Unwritten(tx, w.config.Schema, completed(tx, topic, messages)); err != nil {
		return fmt.Errorf("outbox: publish: %w", err)
	}
	messages, steps := w.startSteps(topic, messages)
	defer func() { endSteps(steps, nil, err) }()
	messages, inStatement, err := w.number(tx, topic, messages)
	if err != nil {
		return fmt.Errorf("outbox: publish: %w", err)
	}
	return w.each(tx, topic, messages, parseStrictly, func(ctx context.Context, part insertion) error {
		if inStatement {
			part.rows[0].AggregateVersion = nextVersion
		}
		return w.insert(ctx, tx, part)
	})
}

// completed returns the messages to write in tx. A message is a follow-up if tx or its context is a handler's.
func completed(tx txcontext.Tx, topic string, messages []*message.Message) []*message.Message {
	return header.InheritFromContexts(followup.Complete(tx.SQL, topic, messages))
}

// insert writes all rows in one statement.
func (w *writer) insert(ctx context.Context, tx txcontext.Tx, part insertion) error {
	if tx.Native != nil {
		return w.insertNative(ctx, tx.Native, part)
	}
	run := executor{Tx: tx.SQL, ctx: ctx}
	if len(part.rows) == 1 {
		run.prepared = w.config.Insert
	}
	publisher, err := wsql.NewPublisher(run, wsql.PublisherConfig{
		SchemaAdapter: insertAdapter{SchemaAdapter{Schema: w.config.Schema}, part, run.prepared != nil},
	}, watermill.NopLogger{}) // it would log payloads
	if err != nil {
		return err
	}
	// The messages are in the adapter already.
	if err := publisher.Publish(part.rows[0].Topic); err != nil {
		return conflictError(err, part)
	}
	w.trace(part.rows)
	return nil
}

// insertNative runs the statement itself, because Watermill's SQL publisher needs the types of database/sql.
func (w *writer) insertNative(ctx context.Context, tx txcontext.Native, part insertion) error {
	query := part.query(w.config.Schema)
	if _, err := tx.Exec(ctx, query.Query, query.Args...); err != nil {
		return conflictError(err, part)
	}
	w.trace(part.rows)
	return nil
}

// publishNew writes the messages that have no conflict and returns the conflicts.
func (w *writer) publishNew(tx txcontext.Tx, topic string, messages []*message.Message) (conflicts []Conflict, err error) {
	if topic, messages, err = w.config.open(topic, messages); err != nil {
		return nil, err
	}
	messages, steps := w.startSteps(topic, completed(tx, topic, messages))
	defer func() { endSteps(steps, conflicts, err) }()
	if _, err := followup.Unwritten(tx, w.config.Schema, messages); err != nil { // it logs, and the caller still gets the conflicts
		return nil, fmt.Errorf("outbox: publish: %w", err)
	}
	err = w.each(tx, topic, messages, parseStrictly, func(ctx context.Context, part insertion) error {
		refused, err := w.insertNew(ctx, tx, part)
		if err != nil || len(refused) == 0 {
			return err
		}
		found, err := w.conflicts(ctx, tx, topic, refused)
		conflicts = append(conflicts, found...)
		if err == nil && len(conflicts) == len(messages) { // nothing is written, and the stored events may exist on the primary alone
			return postgres.AwaitStandbyIn(ctx, tx, w.config.Schema)
		}
		return err
	})
	return conflicts, err
}

// each checks all messages, then calls insert for each part that fits into one statement.
func (w *writer) each(tx txcontext.Tx, topic string, messages []*message.Message, parse parser, insert func(context.Context, insertion) error) error {
	if w.closed.Load() {
		return fmt.Errorf("outbox: publish: %w", wsql.ErrPublisherClosed)
	}
	if len(messages) == 0 {
		return nil
	}
	all, err := newInsertion(topic, messages, parse, w.config.MaxRecordBytes)
	if err != nil {
		return fmt.Errorf("outbox: publish: %w", err)
	}
	w.checkVersions(all.rows)
	if w.owner != nil {
		home.NoteWrite(w.owner, topic)
	}
	ctx := messages[0].Context()
	parts := []insertion{all}
	if !postgres.IsAutocommit(tx) { // without a transaction, two statements would not be atomic
		parts = all.split(w.config.MaxRows)
	}
	err = nesting.Whole(ctx, tx, len(parts), func() error {
		for _, part := range parts {
			if err := insert(ctx, part); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("outbox: publish: %w", err)
	}
	return nil
}

// insertNew writes the rows that have no conflict and returns the others.
func (w *writer) insertNew(ctx context.Context, tx txcontext.Tx, part insertion) (refused []stored.Event, err error) {
	query := part.query(w.config.Schema)
	ids, err := queryStrings(ctx, tx, query.Query+" on conflict do nothing returning event_id", query.Args...)
	if err != nil {
		return nil, outboxdb.Explain(err)
	}
	written := make(map[string]bool, len(ids))
	for _, id := range ids {
		written[id.String] = true
	}
	var inserted []stored.Event
	for _, row := range part.rows {
		if written[row.EventID] {
			inserted = append(inserted, row)
		} else {
			refused = append(refused, row)
		}
	}
	w.trace(inserted)
	return refused, nil
}

// step is a write that the Tracer records.
type step struct {
	eventID string
	guard.Step
}

// startSteps returns the messages to store. With a Tracer they are copies, because the Tracer adds metadata.
func (w *writer) startSteps(topic string, messages []*message.Message) (copies []*message.Message, steps []step) {
	if w.config.Tracer == nil {
		return messages, nil
	}
	copies = make([]*message.Message, len(messages))
	for i, msg := range messages {
		if msg == nil {
			continue // newInsertion reports it
		}
		c := &message.Message{UUID: msg.UUID, Payload: msg.Payload, Metadata: maps.Clone(msg.Metadata)}
		if c.Metadata == nil {
			c.Metadata = message.Metadata{}
		}
		c.SetContext(msg.Context())
		if started := guard.StartStep(w.logger, w.config.Tracer, event.Step{Kind: event.StepWrite, Topic: topic}, c); started.Recorded() {
			steps = append(steps, step{cmp.Or(c.Metadata[event.IDKey], c.UUID), started})
		}
		copies[i] = c
	}
	return copies, steps
}

// endSteps reports only the class of an error, because its text can quote metadata.
func endSteps(steps []step, conflicts []Conflict, err error) {
	for _, s := range steps {
		var result event.StepResult
		switch {
		case errors.Is(err, ErrConflict):
			result.ErrorClass = "conflict"
		case errors.Is(err, event.ErrInvalid):
			result.ErrorClass = "invalid"
		case err != nil:
			result.ErrorClass = cmp.Or(postgres.State(err), "failed")
		case slices.ContainsFunc(conflicts, func(c Conflict) bool { return c.EventID == s.eventID }):
			result.Outcome = "duplicate"
		}
		s.End(result)
	}
}

func (w *writer) trace(rows []stored.Event) {
	if _, silent := w.logger.(watermill.NopLogger); silent {
		return
	}
	for i := range rows {
		w.logger.Trace("Event written to the outbox", rows[i].LogFields())
	}
}

func queryStrings(ctx context.Context, tx txcontext.Tx, query string, args ...any) (values []sql.NullString, err error) {
	if tx.Native != nil {
		return collectNative[sql.NullString](ctx, tx.Native, query, args...)
	}
	rows, err := tx.SQL.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var value sql.NullString
		if err := rows.Scan(&value); err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, rows.Err()
}

// collectNative returns the single column of a query.
func collectNative[T any](ctx context.Context, tx txcontext.Native, query string, args ...any) (values []T, err error) {
	err = tx.Each(ctx, query, args, func(scan postgres.Scan) error {
		values = append(values, *new(T))
		return scan(&values[len(values)-1])
	})
	return values, err
}

// executor runs the statement of Watermill's publisher under the message's context, because that publisher takes none. An
// executor lives for one call.
type executor struct {
	*sql.Tx
	ctx      context.Context //nolint:containedctx // see above
	prepared *sql.Stmt       // PublisherConfig.Insert, if it fits the statement
}

func (e executor) ExecContext(_ context.Context, query string, args ...any) (sql.Result, error) {
	if e.prepared != nil {
		return e.StmtContext(e.ctx, e.prepared).ExecContext(e.ctx, args...) //nolint:sqlclosecheck // it ends with the transaction
	}
	return e.Tx.ExecContext(e.ctx, query, args...)
}

// Constraints that make an event unique.
const (
	eventIDConstraint          = "outbox_pkey"
	aggregateVersionConstraint = "outbox_aggregate_version_key"
)

// conflictError turns the error of an INSERT into one that matches ErrConflict if one of the rows exists already.
func conflictError(err error, part insertion) error {
	rows := part.rows
	if postgres.State(err) != postgres.UniqueViolation {
		return outboxdb.Explain(err)
	}
	switch constraint := postgres.Constraint(err); constraint {
	case eventIDConstraint, aggregateVersionConstraint:
		ids := make([]string, len(rows))
		for i := range rows {
			ids[i] = rows[i].EventID
		}
		conflict := &outboxdb.ConflictError{Constraint: constraint, EventIDs: ids, Err: err}
		if constraint == eventIDConstraint {
			conflict.Advice = part.idAdvice
		}
		if constraint == aggregateVersionConstraint && len(rows) == 1 {
			row := rows[0]
			version := fmt.Sprint("aggregate_version ", row.AggregateVersion)
			if row.AggregateVersion == nextVersion {
				version = "its next version"
			}
			conflict.Taken = fmt.Sprintf("aggregate %s/%s, %s, event_type %q and topic %q",
				row.AggregateType, row.AggregateID, version, row.EventType, row.Topic)
		}
		if constraint == aggregateVersionConstraint && slices.ContainsFunc(rows, func(row stored.Event) bool { return row.Tenant != "" }) {
			conflict.Advice = " (if two tenants can have the same aggregate id, put the tenant into the id)"
		}
		return conflict
	}
	return err // a duplicate position does not come from a caller's retry
}

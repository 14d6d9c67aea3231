package outboxstore

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/operator_pause.sql
	operatorPauseSQL string
	//go:embed sql/operator_resume.sql
	operatorResumeSQL string
	//go:embed sql/operator_pauses.sql
	operatorPausesSQL string
)

// Pause stops all relays from sending the events of a topic or aggregate until Resume. Events in flight are finished. The pause
// survives restarts of the relays.
//
// It returns ErrPaused if the pause exists already. A dry run only checks whether the call would succeed.
func (o *Operator) Pause(ctx context.Context, p Pause, dryRun bool) error {
	return o.pause(ctx, "pause", operatorPauseSQL, ErrPaused, p, dryRun, p.Topic, p.AggregateType, p.AggregateID, p.Reason, o.config.Actor)
}

// Resume ends a pause, and the waiting events are sent in order. p.Reason is written to the audit.
//
// It returns ErrNotPaused if there is no such pause. A dry run only checks whether the call would succeed.
func (o *Operator) Resume(ctx context.Context, p Pause, dryRun bool) error {
	return o.pause(ctx, "resume", operatorResumeSQL, ErrNotPaused, p, dryRun, p.Topic, p.AggregateType, p.AggregateID)
}

// pause runs the statement that adds or removes a pause.
func (o *Operator) pause(ctx context.Context, action, statement string, nothing error, p Pause, dryRun bool, args ...any) error {
	if err := p.Validate(); err != nil {
		return fmt.Errorf("outbox: %s: %w", action, err)
	}
	return o.changeControl(ctx, action, p.Reason, dryRun, func(ctx context.Context, tx *sql.Tx) (audited, error) {
		detail := map[string]any{"topic": p.Topic}
		if p.Topic == "" {
			detail = map[string]any{"aggregate_type": p.AggregateType, "aggregate_id": p.AggregateID}
		}
		result, err := tx.ExecContext(ctx, o.sql(statement), args...)
		return audited{p.String(), detail}, changedOne(result, err, p.String(), nothing)
	})
}

// scanPause reads a row of operator_pauses.sql.
func scanPause(scan postgres.Scan) (p Pause, err error) {
	err = scan(&p.Topic, &p.AggregateType, &p.AggregateID, &p.Reason, &p.Actor, &p.PausedAt)
	p.PausedAt = p.PausedAt.UTC()
	return p, err
}

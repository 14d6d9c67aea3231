// Package operate lets a test change the outbox in one call of package admin, without a preview.
//
//	changes, err := operator.Retry(ctx, operate.Operation{EventIDs: []string{"a"}})
package operate

import (
	"context"
	"database/sql"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
)

// Operator is one person at the default schema. A change returns no error for single events: read their Err.
type Operator struct {
	outboxstore.Reader
	client *admin.Client
	actor  string
}

// Operation selects events, as admin.ParkedSelection does.
type Operation struct {
	EventIDs []string
	Matching admintype.ParkedFilter
	Reason   string
	DryRun   bool
}

// New returns the Operator who is called actor in the audit.
func New(db *sql.DB, actor string) (*Operator, error) {
	client, err := admin.New(db, admin.Config{}, nil)
	return &Operator{outboxstore.NewReader(db, ""), client, actor}, err
}

func (op Operation) events() admin.ParkedSelection {
	return admin.ParkedSelection{EventIDs: op.EventIDs, Filter: op.Matching}
}

// Retry applies admin.Client.RetryParked.
func (o *Operator) Retry(ctx context.Context, op Operation) ([]admintype.OutboxChange, error) {
	return o.each(ctx, o.client.RetryParked(op.events()), op)
}

// Skip applies admin.Client.SkipParked.
func (o *Operator) Skip(ctx context.Context, op Operation) ([]admintype.OutboxChange, error) {
	return o.each(ctx, o.client.SkipParked(op.events()), op)
}

// Discard applies admin.Client.DiscardParked.
func (o *Operator) Discard(ctx context.Context, op Operation) ([]admintype.OutboxChange, error) {
	return o.each(ctx, o.client.DiscardParked(op.events()), op)
}

// Edit applies admin.Client.EditParked.
func (o *Operator) Edit(ctx context.Context, edit admintype.Edit, op Operation) ([]admintype.OutboxChange, error) {
	return o.each(ctx, o.client.EditParked(op.events(), edit), op)
}

// Assign applies admin.Client.AssignParked.
func (o *Operator) Assign(ctx context.Context, owner string, op Operation) ([]admintype.OutboxChange, error) {
	return o.each(ctx, o.client.AssignParked(op.events(), owner), op)
}

// Pause applies admin.Client.PauseSending.
func (o *Operator) Pause(ctx context.Context, p admintype.Pause, dryRun bool) error {
	return o.one(ctx, o.client.PauseSending(p), p.Reason, dryRun)
}

// Resume applies admin.Client.ResumeSending.
func (o *Operator) Resume(ctx context.Context, p admintype.Pause, dryRun bool) error {
	return o.one(ctx, o.client.ResumeSending(p), p.Reason, dryRun)
}

// ConfirmPartitions applies admin.Client.ConfirmPartitions.
func (o *Operator) ConfirmPartitions(ctx context.Context, topic string, partitions int32, reason string, dryRun bool) error {
	return o.one(ctx, o.client.ConfirmPartitions(topic, partitions), reason, dryRun)
}

// ConfirmCluster applies admin.Client.ConfirmCluster.
func (o *Operator) ConfirmCluster(ctx context.Context, id, reason string, dryRun bool) error {
	return o.one(ctx, o.client.ConfirmCluster(id), reason, dryRun)
}

func (o *Operator) each(ctx context.Context, change admin.Change[[]admintype.OutboxChange], op Operation) ([]admintype.OutboxChange, error) {
	report, err := o.carry(ctx, change, op.Reason, op.DryRun)
	if len(report) > 0 {
		return report, nil
	}
	return report, err
}

func (o *Operator) one(ctx context.Context, change admin.Change[struct{}], reason string, dryRun bool) error {
	_, err := o.carry(ctx, change, reason, dryRun)
	return err
}

func (o *Operator) carry[R any](ctx context.Context, change admin.Change[R], reason string, dryRun bool) (R, error) {
	if dryRun {
		p, err := change.Preview(ctx)
		return p.Report, err
	}
	return change.Apply(ctx, admin.Any, inbox.By{Actor: o.actor, Reason: reason})
}

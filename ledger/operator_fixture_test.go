package ledger_test

import (
	"cmp"
	"context"
	"database/sql"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/ledger"
)

// Refills and repairs belong to package admin. Their tests are here, because each needs the fixtures of a reconciliation.

type refillRequest struct {
	admin.RefillRequest
	By      inbox.By
	Confirm string // "" = admin.Any
}

type repairRequest struct {
	admin.RepairRequest
	By      inbox.By
	Confirm string // "" = admin.Any
}

// remedies previews or applies a change in one call.
type remedies struct{ client *admin.Client }

// remediesOf returns the remedies with a ledger's database and settings.
func remediesOf(l *ledger.Ledger) remedies {
	db, config, logger := l.Settings()
	client, err := admin.New(db, admin.Config{Ledger: config}, logger)
	if err != nil {
		panic(err) // ledger.New has accepted the same settings
	}
	return remedies{client}
}

func (r remedies) PlanRefill(ctx context.Context, request refillRequest) (admin.RefillReport, error) {
	p, err := r.client.Refill(request.RefillRequest).Preview(ctx)
	return p.Report, err
}

func (r remedies) Refill(ctx context.Context, request refillRequest) (admin.RefillReport, error) {
	return r.client.Refill(request.RefillRequest).Apply(ctx, cmp.Or(request.Confirm, admin.Any), request.By)
}

func (r remedies) PlanRepair(ctx context.Context, request repairRequest) (admin.RepairReport, error) {
	p, err := r.client.Repair(nil, request.RepairRequest).Preview(ctx)
	return p.Report, err
}

func (r remedies) Repair(ctx context.Context, publisher ledger.Publisher, request repairRequest) (admin.RepairReport, error) {
	return r.client.Repair(publisher, request.RepairRequest).Apply(ctx, cmp.Or(request.Confirm, admin.Any), request.By)
}

// explainer explains a finding in one call.
type explainer struct{ db *sql.DB }

func (e explainer) Explain(ctx context.Context, kind, subject string, by inbox.By) error {
	client, err := admin.New(e.db, admin.Config{}, nil)
	if err == nil {
		_, err = client.Explain(kind, subject).Apply(ctx, admin.Any, by)
	}
	return err
}

package admin

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

//go:embed sql/explain.sql
var explainSQL string

// Explain accepts one current finding of a reconciliation, with the reason that you pass to Apply. The newest run and later runs stop
// counting it as open, so retention may delete its event. A second Explain replaces the reason. The report is the number of findings.
// Without such a finding, the error has the kind NotFound.
func (c *Client) Explain(findingKind, subject string) Change[int64] {
	return c.explainFindings(findingKind+" "+subject, findingKind, &subject, "", nil)
}

// ExplainAll is Explain for all open findings of a kind, of a topic, or of both. It writes one audit entry. A finding that appears later
// is not covered.
func (c *Client) ExplainAll(findingKind, topic string) Change[int64] {
	var invalid error
	if findingKind == "" && topic == "" {
		invalid = errors.New("a kind or a topic is required")
	}
	what := "open findings of " + cmp.Or(findingKind, "every kind") + " in " + cmp.Or(topic, "every topic")
	return c.explainFindings(what, findingKind, nil, topic, invalid)
}

func (c *Client) explainFindings(what, findingKind string, subject *string, topic string, invalid error) Change[int64] {
	// The statement names the findings that it has explained, and the transaction commits only if confirm names the same.
	explain := func(ctx context.Context, confirm string, by inbox.By, dryRun bool) (p Preview[int64], err error) {
		if findingKind == reconciliation.KindPeerUnreachable {
			return p, errors.New("a run without the peer's answer cannot balance: make the peer reachable, or retire it")
		}
		err = postgres.Tx{}.Run(ctx, c.db, func(tx *sql.Tx) error {
			if err := reconciliation.LockHistory(ctx, tx, c.config.Schema); err != nil {
				return err
			}
			var digest string
			if err := tx.QueryRowContext(ctx, c.query(explainSQL), findingKind, subject, topic, by.Actor, by.Reason, dryRun).Scan(&p.Count, &digest); err != nil {
				return err
			}
			if p.Count == 0 {
				return reconciliation.ErrNotFound
			}
			p.Report, p.Confirm = p.Count, confirmation.Counted(p.Count, digest)
			return confirmation.Check(confirm, p.Confirm)
		})
		return p, err
	}
	attended := func(ctx context.Context, confirm string, by inbox.By, dryRun bool) (p Preview[int64], err error) {
		if err = by.Validate(); err == nil {
			p, err = postgres.Attend(ctx, func(ctx context.Context) (Preview[int64], error) { return explain(ctx, confirm, by, dryRun) }, c.db)
		}
		if err != nil {
			return Preview[int64]{}, fmt.Errorf("admin: explain %s: %w", what, err)
		}
		return p, nil
	}
	return Change[int64]{
		invalid: invalid,
		preview: func(ctx context.Context) (Preview[int64], error) { return attended(ctx, Any, previewer(), true) },
		apply: func(ctx context.Context, confirm string, by inbox.By) (int64, error) {
			p, err := attended(ctx, confirm, by, false)
			return p.Report, err
		},
	}
}

package findings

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

// Explain records the reason for a finding that has not ended. The newest run and later runs stop counting the finding as open. The
// audit entry is written in the same statement. A second call replaces the reason. Explain returns ErrNotFound if there is no such
// finding.
func (s Store) Explain(ctx context.Context, kind, subject string, by inbox.By) error {
	if err := by.Validate(); err != nil {
		return fmt.Errorf("ledger: explain: %w", err)
	}
	_, err := s.explain(ctx, ExplainRequest{Kind: kind, By: by}, &subject)
	return err
}

// ExplainRequest selects the findings for ExplainAll. Set Kind, Topic or both.
type ExplainRequest struct {
	// Kind selects the findings of one kind.
	Kind string
	// Subject selects one finding of Kind, in any state.
	Subject string
	// Topic selects the findings about one topic.
	Topic string
	// Expect is the number of findings you expect. If it differs, ExplainAll explains none and returns admin.ErrChanged. Nil
	// accepts any number.
	Expect *int64
	// ExpectRunID is the run whose findings you have seen. If another run is the newest that is done, ExplainAll explains none and returns
	// admin.ErrChanged. The default accepts any run.
	ExpectRunID string
	// DryRun only counts.
	DryRun bool
	// By is required, except in a dry run.
	By inbox.By
}

// Validate returns an error that names every invalid field.
func (r ExplainRequest) Validate() error {
	var errs []error
	if r.Kind == "" && r.Topic == "" {
		errs = append(errs, errors.New("Kind or Topic is required"))
	}
	if r.Subject != "" && (r.Kind == "" || r.Topic != "") {
		errs = append(errs, errors.New("Subject needs Kind, and cannot be combined with Topic"))
	}
	if !r.DryRun {
		errs = append(errs, r.By.Validate())
	}
	return errors.Join(errs...)
}

// ExplainAll is Explain for all open findings of a kind or a topic, and returns their number. It writes one audit entry. A finding that
// appears later is not covered. ExplainAll returns ErrNotFound if no open finding matches.
func (s Store) ExplainAll(ctx context.Context, request ExplainRequest) (int64, error) {
	if err := request.Validate(); err != nil {
		return 0, fmt.Errorf("ledger: explain: %w", err)
	}
	if request.Subject != "" {
		return s.explain(ctx, request, &request.Subject)
	}
	return s.explain(ctx, request, nil)
}

// newestRunSQL returns the id of the run whose findings are current, or "".
const newestRunSQL = `select coalesce((select id::text from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1), '')`

// Preview returns the request that explains exactly the findings that match now. Only a further run adds findings, so the run and
// their count identify them.
func (s Store) Preview(ctx context.Context, request ExplainRequest) (ExplainRequest, error) {
	counting := request
	counting.DryRun = true
	if err := postgres.QueryRow(ctx, s.db, s.query(newestRunSQL)).Scan(&request.ExpectRunID); err != nil {
		return request, fmt.Errorf("ledger: explain: %w", err)
	}
	n, err := s.ExplainAll(ctx, counting)
	request.Expect = &n
	return request, err
}

// explain explains the open findings of a request, or the one with that subject.
func (s Store) explain(ctx context.Context, request ExplainRequest, subject *string) (int64, error) {
	n, err := postgres.Attend(ctx, func(ctx context.Context) (int64, error) { return s.storeExplanations(ctx, request, subject) }, s.db)
	switch {
	case err == nil:
		return n, nil
	case subject != nil:
		return 0, fmt.Errorf("ledger: explain %s %s: %w", request.Kind, *subject, err)
	}
	return 0, fmt.Errorf("ledger: explain open findings of %s in %s: %w", cmp.Or(request.Kind, "every kind"), cmp.Or(request.Topic, "every topic"), err)
}

func (s Store) storeExplanations(ctx context.Context, request ExplainRequest, subject *string) (n int64, err error) {
	if request.Kind == reconciliation.KindPeerUnreachable {
		return 0, errors.New("a run without the peer's answer cannot balance: make the peer reachable, or retire it")
	}
	err = postgres.Tx{}.Run(ctx, s.db, func(tx *sql.Tx) error {
		if err := reconciliation.LockHistory(ctx, tx, s.schema); err != nil {
			return err
		}
		var runID string
		err := tx.QueryRowContext(ctx, s.query(explainSQL), request.Kind, subject, request.Topic, request.By.Actor, request.By.Reason, request.DryRun).Scan(&n, &runID)
		switch {
		case err != nil:
			return err
		case request.Expect != nil && *request.Expect != n && !request.DryRun:
			return fmt.Errorf("%w: %d findings, not %d", confirmation.ErrChanged, n, *request.Expect)
		case request.ExpectRunID != "" && request.ExpectRunID != runID:
			return fmt.Errorf("%w: run %s is no longer the newest", confirmation.ErrChanged, request.ExpectRunID)
		case n == 0:
			return reconciliation.ErrNotFound
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	return n, nil
}

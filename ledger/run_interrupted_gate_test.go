//go:build gate

package ledger_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
)

// comparable is a report without what differs from run to run.
func comparable(r ledger.Report) ledger.Report {
	r.RunID, r.Watermark, r.Seconds, r.OpenTransactions, r.Objective.OldestPendingMS = "", ledger.Watermark{}, 0, nil, 0
	for i := range r.Anomalies {
		r.Anomalies[i].ID, r.Anomalies[i].FoundAt = 0, time.Time{}
	}
	return r
}

func byKind(findings []ledger.Finding) map[string]ledger.Finding {
	m := map[string]ledger.Finding{}
	for _, f := range findings {
		m[f.Kind+" "+f.Subject] = f
	}
	return m
}

func TestARunIsDrivenByOneProcess(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("o", 3, 2)
	s.settled()
	s.interruptIn(s.config(), reconciliation.PassEvent)
	s.exec(`update millrace.ledger_run set lease_until = now() + interval '1 hour'`) // as if its process had died
	_, err := s.ledger(s.config()).Run(t.Context())
	require.ErrorIs(t, err, ledger.ErrRunning)
	s.exec(`update millrace.ledger_run set lease_until = now() - interval '1 second'`)
	require.True(t, s.run(s.config()).Balanced)
	require.Equal(t, 1, value[int](s, `select count(*) from millrace.ledger_run`))
}

// A process that is stopped and continued must not write into a run that another one has taken over.
func TestAReplacedDriverWritesNothing(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("o", 3, 2)
	s.settled()
	for name, change := range map[string]string{
		"taken over":                `update millrace.ledger_run set lease_until = now() + interval '1 hour'`,
		"abandoned":                 `update millrace.ledger_run set state = 'abandoned'`,
		"begun in another database": `update millrace.ledger_run set anchor = 'another'`,
	} {
		s.exec(`delete from millrace.ledger_run`)
		config := s.config()
		config.OnProgress = func(p ledger.Progress) {
			if p.Pass == reconciliation.PassEvent {
				s.exec(change)
			}
		}
		_, err := s.ledger(config).Run(t.Context())
		require.ErrorIs(t, err, reconciliation.ErrLost, name)
		require.Zero(t, value[int](s, `select count(*) from millrace.ledger_part where pass = 'receipt'`), name)
	}
}

func TestARunOfAnotherDatabaseOrConfigurationIsNotGoneOnWith(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("o", 3, 2)
	s.settled()
	for name, change := range map[string]string{
		"incarnation": `update millrace.ledger_run set anchor = 'another' where state = 'running'`,
		"age":         `update millrace.ledger_run set lease_until = now() - interval '2 hours' where state = 'running'`,
		"sources":     `update millrace.ledger_run set plan = plan || '{"sources": ["invoices"]}' where state = 'running'`,
	} {
		s.interruptIn(s.config(), reconciliation.PassEvent)
		s.exec(change)
		before := value[string](s, `select id::text from millrace.ledger_run where state = 'running'`)
		report := s.run(s.config())
		require.NotEqual(t, before, report.RunID, name)
		require.Equal(t, "abandoned", value[string](s, `select state from millrace.ledger_run where id = $1`, before), name)
	}
}

// Which topics and consumers there are is found out by reading whole tables. On large ones that takes longer than a lease, and a second process
// must not take the run over meanwhile: the two would take it from each other for ever.
func TestADriverThatReadsWholeTablesKeepsItsRun(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("a", 3, 1)
	s.settled()
	large, err := s.db.Begin()
	require.NoError(t, err)
	defer large.Rollback()                                                                //nolint:errcheck // it only locks
	testkit.Exec(t, large, `lock table millrace.outbox_cleaned in access exclusive mode`) // the survey takes as long as this
	config := s.bare()
	config.Lease = 5 * time.Second
	ended := make(chan error, 1)
	go func() {
		_, err := s.ledger(config).Run(t.Context())
		ended <- err
	}()
	require.Eventually(t, func() bool {
		return value[bool](s, `select exists (select from millrace.ledger_run where lease_until > created_at + interval '6 seconds')`)
	}, soon, tick, "the lease is not renewed")
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	_, err = s.ledger(config).Run(ctx)
	other := err
	require.NoError(t, large.Rollback())
	require.NoError(t, <-ended)
	require.ErrorIs(t, other, ledger.ErrRunning)
}

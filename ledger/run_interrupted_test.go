package ledger_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
)

// A driver with an expired lease locks its run's row for one page, and then renews the lease. A process that waited to
// take over must not mistake the renewed lease for its own.
func TestARunIsNotTakenFromADriverThatRenewsWhileItIsWaitedFor(t *testing.T) {
	s := newShop(t, 1)
	s.changes("o", 3, 2)
	s.settled()
	s.interruptIn(s.config(), reconciliation.PassEvent)
	s.exec(`update millrace.ledger_run set lease_until = now() - interval '1 second'`)
	driver, err := s.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, driver, `update millrace.ledger_run set lease_until = now() + interval '1 hour'`)
	outcome := make(chan error, 1)
	book := s.ledger(s.config())
	go func() {
		_, err := book.Run(t.Context())
		outcome <- err
	}()
	require.Eventually(t, func() bool {
		return value[bool](s, `select exists (select from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock')`)
	}, 20*time.Second, 10*time.Millisecond, "it waits for the driver")
	require.NoError(t, driver.Commit())
	require.ErrorIs(t, <-outcome, ledger.ErrRunning)
}

func TestCountsThatDoNotAgreeFailTheRun(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]func(*shop) ledger.Config{"with a source": (*shop).config, "without": (*shop).bare} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, 1)
			s.changes("o", 10, 2)
			s.settled()
			c := config(s)
			c.OnProgress = func(p ledger.Progress) {
				if p.Pass == reconciliation.PassEvent {
					s.exec(`delete from millrace.outbox where event_id = $1`, eventID("o3", 1))
				}
			}
			report, err := s.ledger(c).Run(t.Context())
			require.ErrorIs(t, err, reconciliation.ErrSum)
			require.ErrorContains(t, err, "classified 20 events, but counted 19")
			require.Equal(t, reconciliation.RunFailed, report.State)
			require.False(t, report.Balanced)
			stored, err := s.ledger(c).Report(t.Context(), report.RunID)
			require.NoError(t, err)
			require.Equal(t, reconciliation.RunFailed, stored.State)
			require.Contains(t, stored.Error, "counted 19")
		})
	}
}

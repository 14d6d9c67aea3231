//go:build gate

package erasure_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/erasure"
)

func TestAnEventThatAppearsWhileAConfirmedErasureWaitsForItsLockStopsIt(t *testing.T) {
	t.Parallel()
	for name, discard := range map[string]bool{"nothing is changed": false, "the discards stay": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.write("seen", "42", secret)
			r.send()
			if discard {
				r.deadLetter(delivery("billing", "seen"))
			}
			request := customer
			request.Discard = discard
			confirmed := func() erasure.Request {
				dry := request
				dry.DryRun = true
				confirmed := request
				confirmed.Confirm = r.erase(dry).Confirm
				return confirmed
			}
			first := confirmed()
			holder, err := r.db.BeginTx(t.Context(), nil)
			require.NoError(t, err)
			_, err = holder.ExecContext(t.Context(), "select millrace.erased(array['seen'])")
			require.NoError(t, err)
			ended := make(chan error, 1)
			go func() {
				_, err := r.try(first)
				ended <- err
			}()
			require.Eventually(t, func() bool {
				return r.text("select count(*) from pg_stat_activity where datname = current_database() and wait_event = 'advisory'") != "0"
			}, time.Minute, 5*time.Millisecond)
			r.write("unseen", "42", secret)
			r.send()
			require.NoError(t, holder.Rollback())

			err = <-ended
			require.Equal(t, !discard, errors.Is(err, admin.ErrChanged), "%v", err)
			require.Equal(t, discard, admin.KindOf(err) == admin.Partly, "%v", err)
			require.Equal(t, "0", r.text("select count(*) from millrace.erased_event"))
			require.Equal(t, []string{"seen", "unseen"}, r.erase(confirmed()).EventIDs)
			require.Empty(t, r.holders(secret))
		})
	}
}

//go:build gate

package retention_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/retention"
)

func TestThePaceComparesWritingProvingAndDeleting(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.clean(retention.Config{})
	r.exec("update millrace.retention_pace set minute = minute - interval '1000 seconds', at = at - interval '1000 seconds'")
	r.provable(100)
	r.written("proven", 200, day)
	r.exec("update millrace.ledger_run set watermark = watermark - interval '2 hours' where id = $1", r.reconciled())
	r.exec("delete from millrace.ledger_run where watermark > now() - interval '1 hour'")
	r.written("unproven", 400, time.Hour)
	cleaner := r.cleaner(retention.Config{})
	_, err := cleaner.Clean(t.Context())
	require.NoError(t, err)
	pace := cleaner.Stats().Pace
	require.InEpsilonSlice(t, []float64{0.7, 0.3, 0.1}, []float64{pace.Written, pace.Proven, pace.Deleted}, 0.1)
	require.InEpsilon(t, time.Hour, pace.Unproven, 0.1)
	require.Zero(t, pace.Overdue)
}

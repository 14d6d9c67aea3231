//go:build full

package aged_test

import (
	"cmp"
	"errors"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const (
	// longest is the history of 100 events a second. Up to that size, no estimate may reach PostgreSQL's jit_above_cost.
	longest      = 120_000_000
	jitAboveCost = 100_000

	// The jobs, whose statements together must not grow either.
	incremental = "an incremental reconciliation"
	cleaning    = "a pass of retention"
	refilling   = "a refill of skipped events"
)

// stated lists what may grow: an activity or the beginning of a statement, and the words with which limits.md says so.
var stated = map[string]string{
	"a reconciliation beside a stopped consumer": "events that a consumer has not finished",
}

// grows reports whether ten times the history has cost much more. Indexes get deeper, and windows that were half empty fill up.
func grows(small, large float64) bool { return large > 3*small+500 }

func TestRecurringWorkDoesNotGrowWithTheHistory(t *testing.T) {
	events, err := strconv.Atoi(cmp.Or(os.Getenv("AGED_EVENTS"), "500000"))
	require.NoError(t, err)
	limits := read(t, "../../docs/reference/limits.md")
	for _, words := range stated {
		require.Contains(t, limits, words)
	}
	command := filepath.Join(t.TempDir(), "millrace")
	out, err := exec.Command("go", "build", "-buildvcs=false", "-ldflags=-s", "-o", command, "github.com/millrace-go/millrace/cmd/app").CombinedOutput()
	require.NoError(t, err, "%s", out)

	for name, onKafka := range map[string]bool{"PostgreSQL": false, "Kafka": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			small, large := newHistory(t, events/10, onKafka).work(command), newHistory(t, events, onKafka).work(command)
			for activity, statements := range large {
				var before, after float64
				for text, l := range statements {
					s, name := small[activity][text], strings.Join(strings.Fields(text), " ")
					name = name[:min(len(name), 160)]
					estimate := l.estimate + max(l.estimate-s.estimate, 0)*longest/float64(events)
					assert.False(t, l.estimate >= jitAboveCost || s.estimate > 0 && l.estimate > 2*s.estimate && estimate >= jitAboveCost,
						"%s: PostgreSQL will compile it, with an estimate of %.0f and then %.0f: %s", activity, s.estimate, l.estimate, name)
					if !isStated(activity) && !isStated(name) {
						assert.False(t, grows(s.most, l.most), "%s: %.0f and then %.0f buffers: %s", activity, s.most, l.most, name)
						before, after = before+s.total, after+l.total
					}
				}
				t.Logf("%s: %d statements, %.0f and then %.0f buffers", activity, len(statements), before, after)
				if activity == incremental || activity == cleaning || activity == refilling {
					assert.False(t, grows(before, after), "%s: %.0f and then %.0f buffers in all", activity, before, after)
				}
			}
		})
	}
}

func isStated(name string) bool {
	for beginning := range stated {
		if strings.HasPrefix(name, beginning) {
			return true
		}
	}
	return false
}

// work does what recurs in a service and what its operators repeat, and returns the costs of each activity.
func (h *history) work(command string) map[string]map[string]cost {
	address, costs := h.server.DSN(), map[string]map[string]cost{}
	millrace := func(line string) func() {
		return func() {
			cmd := exec.Command(command, strings.Fields(line)...)
			cmd.Env = []string{"MILLRACE_DATABASE_URL=" + address, "MILLRACE_BROKER=postgres"}
			if h.brokers != nil {
				cmd.Env[1] = "MILLRACE_KAFKA_BROKERS=" + h.brokers[0]
			}
			out, err := cmd.CombinedOutput()
			if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 3 { // the stopped consumer is a problem
				require.NoError(h.t, err, "%s: %s", line, out)
			}
		}
	}
	h.serve(h.quiet)
	h.reconcile(h.quiet)
	costs["the service"] = h.measure(func() { h.serve(address) })
	costs["a reconciliation beside a stopped consumer"] = h.measure(func() { h.reconcile(address) })
	newest := testkit.Scan[string](h.t, h.db, "select event_id from millrace.outbox order by xid desc limit 1")
	for _, line := range []string{"top --once", "lag", "doctor", "outbox stats --unsent", "relay status", "dlq groups"} {
		costs[line] = h.measure(millrace(line))
	}
	costs["event trace"] = h.measure(millrace("event trace " + newest))
	costs[cleaning] = h.measure(millrace("retention run --yes"))
	require.Less(h.t, testkit.Scan[int](h.t, h.db, "select count(*) from millrace.outbox"), h.events+h.written, "retention deletes")

	testkit.Exec(h.t, h.db, `update millrace.inbox set unrouted_type = 'rare' where ctid = (select max(ctid) from millrace.inbox where skip = 'open')`)
	costs[refilling] = h.measure(millrace("reconcile refill --consumer mailer --topic orders --skipped --type rare --dry-run"))

	h.handle("search", "payments", math.MaxInt32)
	h.reconcile(h.quiet)
	testkit.Exec(h.t, h.db, "vacuum analyze")
	h.serve(h.quiet)
	costs[incremental] = h.measure(func() { h.reconcile(address) })
	require.NoError(h.t, h.server.Stop())
	return costs
}

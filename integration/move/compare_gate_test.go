//go:build gate

package move_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	inside    = []observer{behind, handler}
	inService = []observer{front, behind, handler}
	everybody = []observer{front, behind, handler, downstream}
)

func only(o observer) []observer { return []observer{o} }

// differences lists all that the probes may see differently after the move. subject names a row of the guide's "What changes".
var differences = []struct {
	subject, what string
	by            []observer
	before, after string
}{
	{"Order", "the successes after a1 has kept failing", inside, "a1, a2, b1", "b1, a1, a2"},
	{"Order", "the deliveries of a2, which waits for a1", only(front), "nil", "nil, nil"},

	{"UUID", "an empty UUID", everybody, `""`, "the event_id"},

	{"Metadata", "the keys of the metadata", everybody, "label order_id", "event_id label millrace_uuid order_id partition_key"},
	{"Metadata", "the metadata of a published message", only(downstream), "label order_id", "event_id label millrace_uuid order_id partition_key"},
	{"Reserved metadata", "an aggregate_id alone", only(writer), "accepted", "refused"},
	{"Reserved metadata", "an aggregate_id alone", only(handler), "accepted", "an error that names aggregate_type"},
	{"Reserved metadata", "the events of a handler that has ignored the result of Publish", only(downstream), "1", "0"},
	{"Reserved metadata", "an event_version of text", only(writer), "accepted", "refused"},
	{"Reserved metadata", "a repeated event_id", only(writer), "accepted", "refused"},
	{"Reserved metadata", "U+0000 in the metadata", only(writer), "accepted", "refused"},
	{"watermill-kafka's subscriber", "watermill-kafka's MessageKeyFromCtx", inService, "7", "none"},

	{"Redelivery", "two failures and a success", only(front), "error, error, nil", "nil"},
	{"Redelivery", "metadata that a failed attempt has set", inside, `"", "1", "2"`, `"", "", ""`},
	{"Redelivery", "the rows that three attempts have written", only(database), "3", "1"},
	{"Redelivery", "the events that three attempts have published", only(downstream), "announced, announced, announced", "announced"},
	{"Redelivery", "a record that was sent twice", inside, "twice, twice", "twice"},

	{"Deadline", "the deadline", inside, "none", "30s"},

	{"Isolation", "a transaction at the level Repeatable Read", only(handler), "repeatable read", "an error that names Isolation"},
	{"Isolation", "its own new rows, read through the pool", only(handler), "1", "0"},
	{"Isolation", "a goroutine's transaction beside another", only(handler), "written", "an error that names goroutine"},

	{"Returned messages", "the number of returned messages", only(front), "1", "0"},
	{"Returned messages", "the metadata of a returned message", only(downstream), "decorated label order_id",
		"causation_id event_id label millrace_uuid order_id partition_key"},
	{"Returned messages", "the key of a returned message of order 8", only(downstream), "8", "7"},

	{"Panics", "a panic and a success", only(front), "panic, nil", "nil"},

	{"Shutdown", "its context at a shutdown", only(handler), "is cancelled", "continues"},
	{"Shutdown", "an event that runs at a shutdown", inService, "error, nil", "nil"},
}

// observation names what one observer has seen in one probe.
type observation struct {
	what string
	by   observer
}

// One service runs on watermill-sql, Watermill's forwarder and watermill-kafka, and then on the outbox, Subscriber and Middleware.
// With -v, the test prints all that stays the same.
func TestTheMoveChangesOnlyWhatIsListed(t *testing.T) {
	t.Parallel()
	before, after := observe(t, watermillStack(t)), observe(t, millraceStack(t))
	require.Len(t, after, len(before))
	listed := map[observation]bool{}
	for _, d := range differences {
		require.NotEqual(t, d.before, d.after, "%s is no difference", d.what)
		for _, by := range d.by {
			o := observation{d.what, by}
			listed[o] = true
			assert.Equal(t, [2]string{d.before, d.after}, [2]string{before[o], after[o]}, "a listed difference has changed or is gone: %s, for %s", o.what, by)
		}
	}
	for o, was := range before {
		assert.NotEqual(t, "nothing", was, "the probe has missed %s, for %s", o.what, o.by)
		if !listed[o] && assert.Equal(t, was, after[o], "a difference is not listed: %s, for %s", o.what, o.by) {
			t.Logf("unchanged: %s, for %s: %s", o.what, o.by, was)
		}
	}
}

func observe(t *testing.T, on stack) map[observation]string {
	t.Helper()
	b := newBilling(t, on)
	for _, probe := range probes {
		probe(b)
	}
	b.stop()
	return b.observed
}

func TestTheGuideHasARowForEachDifference(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../../docs/guides/move-from-watermill.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(guide), "\n## What changes\n")
	require.True(t, found, `the guide has no section "What changes"`)
	section, _, _ = strings.Cut(section, "\n## ")
	for _, d := range differences {
		assert.Contains(t, section, "\n| "+d.subject+" |", "no row has the subject %q, for %s", d.subject, d.what)
	}
}

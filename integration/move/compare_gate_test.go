//go:build gate

package move_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/pipeline"
)

var (
	inside    = []observer{behind, handler}
	inService = []observer{front, behind, handler}
	everybody = []observer{front, behind, handler, downstream}
)

func only(o observer) []observer { return []observer{o} }

// difference is what some observers see differently after the move. subject names a row of the reference.
type difference struct {
	subject, what string
	by            []observer
	before, after string
}

const (
	added  = "event_id label millrace_uuid order_id partition_key"
	marked = "event_id label millrace_generated_id millrace_uuid order_id partition_key"
)

// onKafka lists all that the probes may see differently in at-least-once mode.
var onKafka = []difference{
	{"UUID", "an empty UUID", everybody, `""`, "the event_id"},
	{"Metadata", "the keys of the metadata", everybody, "label order_id", added},
	{"Metadata", "the metadata of a published message", only(downstream), "label order_id", "causation_id " + added},
	{"Metadata", "the metadata of a returned message", only(downstream), "decorated label order_id", "decorated " + added},
	{"Duplicates", "a record that was sent twice", inService, "twice, twice", "twice"},
	{"Shutdown", "its context at a shutdown", only(handler), "is cancelled", "continues"},
	{"Shutdown", "an event that runs at a shutdown", inService, "error, nil", "nil"},
}

// onPostgres adds what the downstream consumer sees, because it has left watermill-kafka too.
var onPostgres = slices.Concat(onKafka, []difference{
	{"Duplicates", "a record that was sent twice", only(downstream), "twice, twice", "twice"},
})

// withTheTransaction lists all that the probes may see differently in transactional mode.
var withTheTransaction = []difference{
	{"Order", "the successes after a1 has kept failing", inside, "a1, a2, b1", "b1, a1, a2"},
	{"Order", "the deliveries of a2, which waits for a1", only(front), "nil", "nil, nil"},

	{"UUID", "an empty UUID", everybody, `""`, "the event_id"},

	{"Metadata", "the keys of the metadata", everybody, "label order_id", marked},
	{"Metadata", "the metadata of a published message", only(downstream), "label order_id", "causation_id " + marked},
	{"Reserved metadata", "an aggregate_id alone", only(writer), "accepted", "refused"},
	{"Reserved metadata", "an aggregate_id alone", only(handler), "accepted", "an error that names aggregate_type"},
	{"Reserved metadata", "the events of a handler that has ignored the result of Publish", only(downstream), "1", "0"},
	{"Reserved metadata", "an event_version of text", only(writer), "accepted", "refused"},
	{"Reserved metadata", "a repeated event_id", only(writer), "accepted", "refused"},
	{"Reserved metadata", "U+0000 in the metadata", only(writer), "accepted", "refused"},

	{"Redelivery", "two failures and a success", only(front), "error, error, nil", "nil"},
	{"Redelivery", "metadata that a failed attempt has set", inside, `"", "1", "2"`, `"", "", ""`},
	{"Redelivery", "the rows that three attempts have written", only(database), "3", "1"},
	{"Redelivery", "the events that three attempts have published", only(downstream), "announced, announced, announced", "announced"},
	{"Duplicates", "a record that was sent twice", inside, "twice, twice", "twice"},

	{"Deadline", "the deadline", inside, "none", "30s"},

	{"Isolation", "a transaction at the level Repeatable Read", only(handler), "repeatable read", "an error that names Isolation"},
	{"Isolation", "its own new rows, read through the pool", only(handler), "1", "0"},
	{"Isolation", "a goroutine's transaction beside another", only(handler), "written", "an error that names goroutine"},

	{"Returned messages", "the number of returned messages", only(front), "1", "0"},
	{"Returned messages", "the metadata of a returned message", only(downstream), "decorated label order_id",
		"causation_id event_id label millrace_generated_id millrace_uuid order_id partition_key"},

	{"Panics", "a panic and a success", only(front), "panic, nil", "nil"},

	{"Shutdown", "its context at a shutdown", only(handler), "is cancelled", "continues"},
	{"Shutdown", "an event that runs at a shutdown", inService, "error, nil", "nil"},
}

// observation names what one observer has seen in one probe.
type observation struct {
	what string
	by   observer
}

// One service runs on watermill-sql, Watermill's forwarder and watermill-kafka, and then in each mode.
// With -v, the test prints all that stays the same.
func TestTheMoveChangesOnlyWhatIsListed(t *testing.T) {
	t.Parallel()
	before := observe(t, watermillStack(t))
	for _, driver := range []string{"postgres", "pgx"} {
		t.Run("at-least-once mode/Kafka/"+driver, func(t *testing.T) {
			t.Parallel()
			compare(t, before, observe(t, atLeastOnce(t, "", driver)), onKafka)
		})
		t.Run("at-least-once mode/PostgreSQL/"+driver, func(t *testing.T) {
			t.Parallel()
			compare(t, before, observe(t, atLeastOnce(t, pipeline.Postgres, driver)), onPostgres)
		})
	}
	t.Run("transactional mode", func(t *testing.T) {
		t.Parallel()
		compare(t, before, observe(t, transactionalMode(t)), withTheTransaction)
	})
}

func compare(t *testing.T, before, after map[observation]string, differences []difference) {
	t.Helper()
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

func TestTheReferenceHasARowForEachDifference(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/reference/watermill.md")
	require.NoError(t, err)
	section := func(heading string) string {
		_, text, found := strings.Cut(string(page), "\n## "+heading+"\n")
		require.True(t, found, "the page has no section %q", heading)
		text, _, _ = strings.Cut(text, "\n## ")
		return text
	}
	always := section("What changes in both modes")
	all := always + section("What the transaction changes") + section("The strict publishers")
	for rows, differences := range map[string][]difference{always: onPostgres, all: withTheTransaction} {
		for _, d := range differences {
			assert.Contains(t, rows, "\n| "+d.subject+" |", "no row has the subject %q, for %s", d.subject, d.what)
		}
	}
}

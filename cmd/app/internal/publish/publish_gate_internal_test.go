//go:build gate

package publish

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestALongFileIsComparedToItsEnd(t *testing.T) {
	t.Parallel()
	p := newTopic(t, testkit.Migrated(t), "long")
	p.Batch = headSize / 2
	start := strings.Repeat("a", headSize)
	p.publish(lines("!" + start + "bcd"))
	_, err := p.try(t.Context(), lines(start+"bxd"))
	require.ErrorIs(t, err, ErrUnsure)
	p.publish(lines(start + "bcd"))
	require.Equal(testkit.Promise(t), start+"bcd", p.letters())
}

func TestALongPipeStopsAtTheFirstEventThatMoved(t *testing.T) {
	t.Parallel()
	p := newTopic(t, testkit.Migrated(t), "pipe")
	p.publish(lines("ab!cde"))
	comments := strings.Repeat(strings.Repeat("#", 1<<20)+"\n", 33)
	report, err := p.try(t.Context(), lines("ab")+comments+lines("cde"))
	require.ErrorIs(t, err, ErrUnsure)
	require.Equal(t, 2, report.Duplicates)
	require.Equal(testkit.Promise(t), "abde", p.letters())
}

func TestFilesOfTheFirstReleaseAreRecognised(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	for i, c := range []struct{ stored, files, want string }{
		{"aab", "aab #aab", "aab"},
		{"#a", "#aa #aa", "aa"},
		{"ab##de", "ab#cde abcde", "abcde"},
		{"ab##de", "ab!cde abcde", "abcde"},
	} {
		p := newTopic(t, db, fmt.Sprint("t", i))
		for n, letter := range c.stored {
			if letter != '#' {
				id := lineID(p.Topic, []byte(strings.TrimSpace(lines(string(letter)))), uint32(n+1))
				p.publish(fmt.Sprintf(`{"event_id":%q,"payload":"%c"}`, id, letter))
			}
		}
		for file := range strings.FieldsSeq(c.files) {
			p.publish(lines(file))
		}
		require.Equal(testkit.Promise(t), c.want, p.letters(), c.files)
	}
}

func TestTheMemoryOfRuns(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	runs := func(p *topic) int {
		return testkit.Scan[int](p.t, db, "select count(*) from millrace.publish_run where topic = $1", p.Topic)
	}
	t.Run("survives an interrupt", func(t *testing.T) {
		p := newTopic(t, db, "interrupted")
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		p.Say = func(string, ...any) { interrupt() }
		const warned = `{"event_type":" ","payload":"z"}`
		_, err := p.try(ctx, lines("!abc")+warned)
		require.Error(t, err)
		require.Equal(t, "bc", p.letters())
		p.Mended = true // the end of the first version was never seen
		p.publish(lines("abc") + warned)
		require.Equal(testkit.Promise(t), "abcz", p.letters())
	})
	t.Run("is ignored for a new file", func(t *testing.T) {
		p := newTopic(t, db, "another")
		p.publish(lines("!abc"))
		p.NewFile = true
		require.Equal(t, 3, p.publish(lines("abc")).Written)
	})
	t.Run("keeps only what a file needs", func(t *testing.T) {
		p := newTopic(t, db, "small")
		p.publish(lines("xyz"))
		p.DryRun = true
		p.publish(lines("ab!c"))
		require.Zero(t, runs(p))
		p.DryRun = false
		p.publish(lines("ab!c"))
		p.publish(lines("ab!c"))
		require.Equal(t, 1, runs(p))
		testkit.Exec(t, db, "delete from millrace.outbox where topic = 'small'")
		newTopic(t, db, "next").publish(lines("ab!c"))
		require.Zero(t, runs(p))
	})
	t.Run("is not needed to write", func(t *testing.T) {
		p := newTopic(t, as(t, dsn, migrations.Writer), "writer")
		require.Equal(t, 2, p.publish(lines("!abc")).Written)
		require.Contains(t, p.said, "Repair the refused lines in place")
		require.Equal(t, 2, p.publish(lines("xabc")).Written)
	})
}

func TestABatchOfSeveralPartsIsOneTransaction(t *testing.T) {
	t.Parallel()
	p := newTopic(t, testkit.Migrated(t), "large")
	p.Batch = 10
	large := `{"payload":"a"` + strings.Repeat(" ", partBytes) + "}\n"
	require.Equal(t, 2, p.publish(large+lines("b!")).Skipped)
	require.Empty(t, p.letters())
	p.publish(large + lines("b"))
	require.Equal(t, "ab", p.letters())
}

func TestCaseIsWarnedOfLateInAFile(t *testing.T) {
	t.Parallel()
	p := newTopic(t, testkit.Migrated(t), "case")
	p.Batch = maxCompared
	const line = `{"event_id":%q,"aggregate_type":"a","aggregate_id":%[1]q,"aggregate_version":1,"payload":1}` + "\n"
	var file strings.Builder
	for i := range thoroughNames / 2 {
		fmt.Fprintf(&file, line, fmt.Sprint("id-", i))
	}
	p.publish(file.String() + fmt.Sprintf(line, "Id-7") + fmt.Sprintf(line, "ID-"))
	require.Equal(t, 2, strings.Count(p.said, "warning"), p.said)
	require.Equal(t, 2, strings.Count(p.said, `"Id-7" differs from the stored "id-7"`), p.said)
}

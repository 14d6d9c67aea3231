//go:build gate

package publish

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/input"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// lines spells a file with one character a line: a letter is an event, ! is a bad line and # is a comment.
func lines(short string) string {
	var file strings.Builder
	for _, c := range short {
		if c == '!' || c == '#' {
			fmt.Fprintf(&file, "%c\n", c)
		} else {
			fmt.Fprintf(&file, "{\"payload\":\"%c\"}\n", c)
		}
	}
	return file.String()
}

type topic struct {
	Config
	t    *testing.T
	db   *sql.DB
	said string
}

func newTopic(t *testing.T, db *sql.DB, name string) *topic {
	p := &topic{Config: Config{Schema: "millrace", Topic: name, Batch: 2, MaxRecordBytes: 1 << 20}, t: t, db: db}
	p.Say = func(format string, args ...any) { p.said += fmt.Sprintf(format+"\n", args...) }
	return p
}

func (p *topic) try(ctx context.Context, content string) (Report, error) {
	file, err := input.Open(ctx, "-", strings.NewReader(content))
	require.NoError(p.t, err)
	defer file.Close()
	return File(ctx, p.db, file, p.Config)
}

func (p *topic) publish(content string) Report {
	report, err := p.try(p.t.Context(), content)
	require.NoError(p.t, err)
	require.Equal(p.t, report.Read, report.Written+report.Duplicates+report.Skipped+report.Refusals())
	return report
}

// letters returns the topic's events, sorted.
func (p *topic) letters() string {
	return testkit.Scan[string](p.t, p.db, `select coalesce(string_agg(chr(get_byte(payload, 1)), '' order by payload), '')
		from millrace.outbox where topic = $1`, p.Topic)
}

func as(t *testing.T, dsn string, purpose migrations.Purpose) *sql.DB {
	return testkit.Open(t, "postgres", testkit.As(t, dsn, purpose))
}

// A file that begins with M: or N: must stop the run, and is then published as mended or as new.
func TestEachEventOfASeriesOfFilesIsWrittenOnce(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	db := as(t, dsn, migrations.Operator)
	for name, c := range map[string]struct{ files, want string }{
		"comment":            {"ab#cd abcd #abcd", "abcd"},
		"deleted":            {"ab!cde abcde abcde ab!cde", "abcde"},
		"header":             {"!abc abc", "abc"},
		"repaired":           {"ab!cde abxcde", "abcdex"},
		"split":              {"ab!cde abxycde abxycde", "abcdexy"},
		"step-by-step":       {"!ab!cd!ef ab!cd!ef abxcd!ef yabxcdef", "abcdefxy"},
		"put-back":           {"ab!cde abcde abxcde", "abcdex"},
		"sorted":             {"ab!cde M:xedcba xedcba M:xedcbay", "abcdexy"},
		"equal-deleted":      {"aa!aaa aaaaa aaaaa", "aaaaa"},
		"equal-repaired":     {"aa!aaa aaaaaa aaaaaa", "aaaaaa"},
		"later":              {"ab ba", "aabb"},
		"later-before-mend":  {"ab!cde xdy abcde", "abcddexy"},
		"later-after-mend":   {"ab!cde abcde N:xyabcde", "aabbccddeexy"},
		"similar":            {"!abcde N:abcdx", "abbccddex"},
		"longer":             {"!abc N:abcxy", "abbccxy"},
		"mostly-refused":     {"!!ab!! N:xabyz", "aabbxyz"},
		"rest-only":          {"abcdef!ghi M:ghi", "abcdefghi"},
		"edited-after-mend":  {"ab!cde abcde M:abcdx", "abcdex"},
		"edited-in-place":    {"ab!cde abxcdyz", "abcdexyz"},
		"refused-at-the-end": {"!abc! abcx", "abcx"},
		"nothing-to-protect": {"!a a xa", "aax"},
	} {
		p := newTopic(t, db, name)
		for file := range strings.FieldsSeq(c.files) {
			p.Mended, p.NewFile = false, false
			if answer, rest, asks := strings.Cut(file, ":"); asks {
				report, err := p.try(t.Context(), lines(rest))
				require.ErrorIs(t, err, ErrUnsure, name)
				require.Zero(t, report.Written, name)
				file, p.Mended, p.NewFile = rest, answer == "M", answer == "N"
			}
			p.publish(lines(file))
		}
		require.Equal(testkit.Promise(t), c.want, p.letters(), name)
	}
}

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

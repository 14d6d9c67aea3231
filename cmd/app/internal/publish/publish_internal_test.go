package publish

import (
	"context"
	"database/sql"
	"encoding/binary"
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
	p := &topic{Schema: "millrace", Topic: name, Import: "march", Batch: 2, MaxRecordBytes: 1 << 20, t: t, db: db}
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

// A file that begins with NAME: is another import.
func TestEachEventOfASeriesOfFilesIsWrittenOnce(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	writer := as(t, dsn, migrations.Writer)
	for name, c := range map[string]struct{ files, want string }{
		"comment":        {"ab#cd abcd #abcd", "abcd"},
		"inserted":       {"abc xabc", "abcx"},
		"removed":        {"abc bc", "abc"},
		"deleted":        {"ab!cde abcde abcde ab!cde", "abcde"},
		"header":         {"!abc abc", "abc"},
		"repaired":       {"ab!cde abxcde", "abcdex"},
		"split":          {"ab!cde abxycde abxycde", "abcdexy"},
		"step-by-step":   {"!ab!cd!ef ab!cd!ef abxcd!ef yabxcdef", "abcdefxy"},
		"put-back":       {"ab!cde abcde abxcde", "abcdex"},
		"sorted":         {"ab!cde xedcba xedcbay", "abcdexy"},
		"equal-deleted":  {"aa!aaa aaaaa aaaaa", "aaaaa"},
		"equal-repaired": {"aa!aaa aaaaaa aaaaaa", "aaaaaa"},
		"equal-inserted": {"aba aaba", "aaab"},
		"rest-only":      {"abcdef!ghi ghi", "abcdefghi"},
		"next-day":       {"ab april:ab april:ba", "aabb"},
	} {
		p := newTopic(t, writer, name)
		for file := range strings.FieldsSeq(c.files) {
			if name, rest, named := strings.Cut(file, ":"); named {
				p.Import, file = name, rest
			}
			require.Zero(t, p.publish(lines(file)).Unnamed)
		}
		require.Equal(testkit.Promise(t), c.want, newTopic(t, db, name).letters(), name)
	}
}

func TestOnlyEventsWithoutAnIDNeedAName(t *testing.T) {
	t.Parallel()
	p := newTopic(t, testkit.Migrated(t), "t")
	p.Import, p.Batch = "", 1
	const own = `{"event_id":"own","payload":"a"}` + "\n"
	_, err := p.try(t.Context(), own+lines("b"))
	require.ErrorIs(t, err, ErrNoName)
	require.ErrorContains(t, err, "line 2")
	require.Equal(t, "a", p.letters())

	p.Import = "march"
	p.publish(own + lines("b"))
	require.Equal(testkit.Promise(t), "ab", p.letters())
}

func TestAnImportWithoutANameIsFinishedAndNotDuplicated(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	// before is the file that version 0.13.0 has read. It has skipped the capital letters, and stored numbers if a line was refused.
	for name, c := range map[string]struct {
		before, file, want string
		unnamed            int
	}{
		"interrupted": {"aab", "aabac", "aaabc", 3},
		"deleted":     {"!Abcd", "abcd", "abcd", 3},
		"equal":       {"!Aaaa", "aaaaa", "aaaaa", 3},
		"repaired":    {"ab!Cde", "abxcde", "abcdex", 4},
		"another":     {"ab", "ba", "aabb", 0},
	} {
		p := newTopic(t, db, name)
		var entries []byte
		for i, letter := range c.before {
			e, err := parse(input.Record{Text: []byte(strings.ToLower(lines(string(letter))))}, p.MaxRecordBytes)
			if err != nil {
				continue
			}
			number := uint32(i + 1)
			entries = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(entries, e.content()), uint64(number)<<32|uint64(number))
			if letter >= 'a' {
				p.publish(fmt.Sprintf(`{"event_id":%q,"payload":"%c"}`, unnamedID(name, e.digest, number), letter))
			}
		}
		if strings.Contains(c.before, "!") {
			testkit.Exec(t, db, `with run as (insert into millrace.publish_run (id, file, topic, head, witness, complete)
				values (gen_random_uuid(), gen_random_uuid(), $1, '', 'w', false) returning file)
				insert into millrace.publish_number (file, entries) select file, $2 from run`, name, entries)
		}
		for range 2 {
			require.Equal(t, c.unnamed, p.publish(lines(c.file)).Unnamed, name)
			require.Equal(testkit.Promise(t), c.want, p.letters(), name)
		}
	}
}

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

//go:build gate

package cli_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestAnOperatorReplacesOnlyAnOperatorsOutcome(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	role := testkit.As(t, dsn, migrations.Operator)
	do := operate(t, role)
	deadLetter(t, db, "billing", "e-1")
	testkit.Exec(t, db, callsOfE1)
	record := func(code int, args ...string) string {
		return do(code, append([]string{"calls", "record", "e-1", "--reason", "why"}, args...)...).stderr
	}
	for content, warns := range map[string]bool{
		"\xef\xbb\xbf{}": true, "\xff\xfe{\x00}\x00": true, `{ID: 17}`: true, `'{"ID": 17}'`: true, `{"ID": 17}`: false, "sent": false, "\x08\x96\x01": false,
	} {
		file := filepath.Join(t.TempDir(), "outcome")
		require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
		require.Equal(t, warns, strings.Contains(record(0, "--outcome-file", file, "--dry-run"), "broken JSON"), "%q", content)
	}
	require.Contains(t, record(0, "--outcome-file", os.DevNull, "--dry-run"), "file is empty")
	require.NotContains(t, record(0, "--empty", "--dry-run"), "Warning")
	record(5, "--outcome", "1", "--replace")
	require.Contains(t, record(0, "--outcome", `{"ID": 17`), "broken JSON")
	record(5, "--outcome", "1")
	record(5, "--outcome", "1", "--replace", "--step", "check")
	record(0, "--outcome", `{"ID": 17}`, "--replace")

	replace := "select millrace.replace_outcome('billing', 'e-1', $1, 'other', 'a', 'b')"
	asOperator := testkit.Open(t, "pgx", role)
	require.False(t, testkit.Scan[bool](t, asOperator, replace, "check"))
	do(0, "dlq", "discard", "e-1", "--reason", "why")
	record(5, "--outcome", "1", "--replace")
	require.False(t, testkit.Scan[bool](t, asOperator, replace, "charge"))
	require.Equal(t, []string{`{"ID": 17}`, "fine"},
		testkit.Column[string](t, db, "select outcome from millrace.external_effect where consumer = 'billing' order by step"))
	require.Equal(t, 2, testkit.Scan[int](t, db, "select count(*) from millrace.audit where action = 'call.record'"))
}

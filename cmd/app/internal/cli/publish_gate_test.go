//go:build gate

package cli_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// A loader that dies at any moment and is started again on the same file.
func TestPublishKilledAtAnyMomentWritesEachEventOnce(t *testing.T) {
	t.Parallel()
	const lines, kills = 3000, 8
	db, dsn := testkit.MigratedDatabase(t)
	var content strings.Builder
	for n := range lines {
		fmt.Fprintf(&content, "{\"event_type\":\"x\",\"payload\":{\"n\":%d}}\n", n)
	}
	file := savedFile(t, content.String())
	publish := []string{"publish", "--topic", "orders", "--from", file, "--batch", "20", "--json"}
	environment := []string{"MILLRACE_DATABASE_URL=" + dsn}
	rows := func() int {
		return testkit.Scan[int](t, db, "select count(*) from millrace.outbox")
	}

	inTheMiddle := 0
	for range kills {
		cmd := command(t, millrace, environment, publish...)
		require.NoError(t, cmd.Start())
		before := rows()
		if before < lines {
			// Wait until the loader has written rows, so that the kill interrupts its work.
			require.Eventually(t, func() bool { return rows() > before }, time.Minute, time.Millisecond)
		}
		<-time.After(time.Duration(rand.IntN(40)) * time.Millisecond)
		require.NoError(t, cmd.Process.Kill())
		_ = cmd.Wait()
		if n := rows(); n > 0 && n < lines {
			inTheMiddle++
		}
	}
	require.Positive(t, inTheMiddle, "no kill hit it at work")
	last := run(t, command(t, millrace, environment, publish...))
	require.Zero(t, last.code, last.stderr)
	var report published
	last.document(t, &report)
	require.Equal(t, lines, report.Read)
	require.Equal(t, lines, report.Written+report.Duplicates)
	require.Equal(testkit.Promise(t), lines, rows())
	var distinct int
	require.NoError(t, db.QueryRowContext(t.Context(),
		"select count(distinct convert_from(payload, 'UTF8')) from millrace.outbox").Scan(&distinct))
	require.Equal(testkit.Promise(t), lines, distinct)
}

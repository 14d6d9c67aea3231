//go:build gate

package metrics_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// A scrape every 15 seconds must not read the whole inbox.
func TestLookingAtTheInboxReadsOnlyWhatIsAside(t *testing.T) {
	r := newRig(t)
	r.disposed("a", "done", 20_000)
	for _, state := range []string{"parked", "blocked", "dead"} {
		r.disposed("a", state, 20)
	}
	r.execute("vacuum analyze millrace.inbox")
	statement, err := os.ReadFile("sql/aside.sql")
	require.NoError(t, err)
	query := strings.ReplaceAll(postgres.Statement(string(statement), "millrace"), "$1::int", "100")
	plan := strings.Join(testkit.Column[string](t, r.db, "explain "+query), "\n")
	require.NotContains(t, plan, "Seq Scan on inbox")
}

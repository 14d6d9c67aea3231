package testkit

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// planNode is one of PostgreSQL's plan.
type planNode struct {
	Type    string     `json:"Node Type"`
	Table   string     `json:"Relation Name"`
	Rows    float64    `json:"Actual Rows"`
	Loops   float64    `json:"Actual Loops"`
	Removed float64    `json:"Rows Removed by Filter"`
	Plans   []planNode `json:"Plans"`
}

func (n planNode) each(f func(planNode)) {
	f(n)
	for _, child := range n.Plans {
		child.each(f)
	}
}

// NoNodeLooksAtMore runs a statement and fails the test if a plan node reads more than the given number of rows. The failure message
// includes the label.
func NoNodeLooksAtMore(t testing.TB, conn *sql.Conn, statement string, most int, label ...any) {
	t.Helper()
	var plan string
	require.NoError(t, conn.QueryRowContext(t.Context(), "explain (analyze, timing off, format json) "+statement).Scan(&plan), label...)
	var explained []struct{ Plan planNode }
	require.NoError(t, json.Unmarshal([]byte(plan), &explained))
	explained[0].Plan.each(func(n planNode) {
		require.LessOrEqual(t, (n.Rows+n.Removed)*n.Loops, float64(most), "%s: %s on %s\n%s", fmt.Sprint(label...), n.Type, n.Table, plan)
	})
}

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
	Indexed string     `json:"Index Cond"`
	Recheck string     `json:"Recheck Cond"`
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
	root, plan := explain(t, conn, "analyze, timing off", statement, label...)
	root.each(func(n planNode) {
		require.LessOrEqual(t, (n.Rows+n.Removed)*n.Loops, float64(most), "%s: %s on %s\n%s", fmt.Sprint(label...), n.Type, n.Table, plan)
	})
}

// IndexConditions plans a statement, and returns the index condition of each scan of the table. It is empty for a scan without one.
func IndexConditions(t testing.TB, conn *sql.Conn, statement, table string) (conditions []string) {
	t.Helper()
	root, plan := explain(t, conn, "costs off", statement)
	root.each(func(n planNode) {
		if n.Table == table && n.Type != "ModifyTable" {
			conditions = append(conditions, n.Indexed+n.Recheck)
		}
	})
	require.NotEmpty(t, conditions, "no scan of %s\n%s", table, plan)
	return conditions
}

func explain(t testing.TB, conn *sql.Conn, options, statement string, label ...any) (root planNode, plan string) {
	t.Helper()
	require.NoError(t, conn.QueryRowContext(t.Context(), "explain ("+options+", format json) "+statement).Scan(&plan), label...)
	var explained []struct{ Plan planNode }
	require.NoError(t, json.Unmarshal([]byte(plan), &explained))
	return explained[0].Plan, plan
}

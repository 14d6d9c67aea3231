package trials

import (
	"testing"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/trials/crash"
)

func TestAPassedCaseShowsItsSecondTryAndLostLeases(t *testing.T) {
	result := crash.Result{Case: "c3", Action: crash.Kill, Passed: true, Observed: map[string]any{"claims": 8}}
	shown := func() string {
		page := table.NewWriter()
		newLabReport([]crash.Result{result}).show(page)
		return page.Render()
	}
	require.NotContains(t, shown(), "observed")

	result.SecondTry, result.LostLeases = true, 2
	require.Contains(t, shown(), "observed: claims 8, lost leases 2, second try true")
}

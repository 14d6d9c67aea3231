package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
)

// shownReport returns the table of a report with these findings.
func shownReport(t *testing.T, findings ...ledger.Finding) string {
	t.Helper()
	var out strings.Builder
	report := ledger.Report{Anomalies: findings}
	require.NoError(t, (&command.App{Stdout: &out, Stderr: &out}).Document(report, reconcileTable{report}.show))
	return out.String()
}

func TestAReportAdvisesOnlyTheRemedyOfItsFindings(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{reconciliation.KindBehindLog, reconciliation.KindMissingInTopic} {
		out := shownReport(t, ledger.Finding{Kind: kind, Consumer: "billing", Topic: "orders"})
		require.Equal(t, kind == reconciliation.KindBehindLog, strings.Contains(out, "reconcile refill --consumer billing --topic orders"), out)
		require.Equal(t, kind == reconciliation.KindMissingInTopic, strings.Contains(out, "reconcile repair"), out)
	}
}

func TestAReportAdvisesNothingForAnExplainedFinding(t *testing.T) {
	t.Parallel()
	explained := ledger.Finding{Kind: reconciliation.KindBehindLog, State: reconciliation.FindingExplained, Consumer: "audit", Topic: "orders"}
	open := ledger.Finding{Kind: reconciliation.KindBehindLog, State: reconciliation.FindingOpen, Consumer: "billing", Topic: "orders"}
	later := ledger.Finding{Kind: reconciliation.KindBehindLog, State: reconciliation.FindingOpen, Consumer: "shipping", Topic: "orders"}

	require.NotContains(t, shownReport(t, explained), "millrace reconcile")

	mixed := shownReport(t, explained, open, later)
	require.Contains(t, mixed, "reconcile refill --consumer billing")
	require.Contains(t, mixed, "reconcile explain")
}

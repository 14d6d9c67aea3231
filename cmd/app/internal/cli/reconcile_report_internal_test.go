package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/ledger"
)

func TestAReportAdvisesOnlyTheRemedyOfItsFindings(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{ledger.KindBehindLog, ledger.KindMissingInTopic} {
		var out strings.Builder
		report := ledger.Report{Anomalies: []ledger.Finding{{Kind: kind, Consumer: "billing", Topic: "orders"}}}
		require.NoError(t, (&command.App{Stdout: &out, Stderr: &out}).Document(report, reconcileTable{report}.show))
		require.Equal(t, kind == ledger.KindBehindLog, strings.Contains(out.String(), "reconcile refill --consumer billing --topic orders"), out.String())
		require.Equal(t, kind == ledger.KindMissingInTopic, strings.Contains(out.String(), "reconcile repair"), out.String())
	}
}

func TestAReportAdvisesNothingForAnExplainedFinding(t *testing.T) {
	t.Parallel()
	shown := func(findings ...ledger.Finding) string {
		var out strings.Builder
		report := ledger.Report{Anomalies: findings}
		require.NoError(t, (&command.App{Stdout: &out, Stderr: &out}).Document(report, reconcileTable{report}.show))
		return out.String()
	}
	explained := ledger.Finding{Kind: ledger.KindBehindLog, State: ledger.FindingExplained, Consumer: "audit", Topic: "orders"}
	open := ledger.Finding{Kind: ledger.KindBehindLog, State: ledger.FindingOpen, Consumer: "billing", Topic: "orders"}

	require.NotContains(t, shown(explained), "millrace reconcile")

	both := shown(explained, open)
	require.Contains(t, both, "reconcile refill --consumer billing")
	require.Contains(t, both, "reconcile explain")
}

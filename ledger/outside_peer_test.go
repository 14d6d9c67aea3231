package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/ledger"
)

func TestARunWithoutThePeerUnlocksNothingUntilThePeerIsForgotten(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	billing := s.service()
	s.sent(1)
	billing.takes("invoices", s)
	s.aged(20)
	require.True(t, s.run(s.with(billing.as("billing"))).Balanced)

	report := s.run(s.with())
	require.Equal(t, []string{"peer_unreachable billing"}, found(report))
	require.EqualValues(t, 4, report.Categories[ledger.Unknown])
	require.ErrorContains(t, s.ledger(s.with()).Explain(t.Context(), ledger.KindPeerUnreachable, "billing", by), "cannot balance")
	require.Zero(t, s.deleted())

	s.retire("billing/*")
	report = s.run(s.with())
	require.True(t, report.Balanced)
	require.Empty(t, report.Peers)
	require.EqualValues(t, 4, s.deleted())
}

func TestPeersAreValidated(t *testing.T) {
	t.Parallel()
	err := ledger.Config{PeerTimeout: -1, Peers: []ledger.Peer{{Name: "a/b"}, {Name: "c", Schema: "X"}, {Name: "c"}}}.Validate()
	for _, part := range []string{`"a/b" is taken, or does not match`, `"c" is taken`, `"c" has no DB`, `Schema "X"`, "PeerTimeout"} {
		require.ErrorContains(t, err, part)
	}
}

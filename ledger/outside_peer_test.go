package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/ledger"
)

func TestPeersAreValidated(t *testing.T) {
	t.Parallel()
	err := ledger.Config{PeerTimeout: -1, Peers: []ledger.Peer{{Name: "a/b"}, {Name: "c", Schema: "X"}, {Name: "c"}}}.Validate()
	for _, part := range []string{`"a/b" is taken, or does not match`, `"c" is taken`, `"c" has no DB`, `Schema "X"`, "PeerTimeout"} {
		require.ErrorContains(t, err, part)
	}
}

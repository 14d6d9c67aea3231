package console_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/console"
)

func TestNewNamesAPeersMistakesWithoutQuotingThem(t *testing.T) {
	const address = "postgres://peer:hunter2@billing/billing"
	err := console.Config{Peers: []console.Peer{{Name: address, Schema: address, ConsoleURL: address}, {Name: "mail"}, {Name: "mail"}}}.Validate()
	for _, field := range []string{"Peers[0].Name", "Peers[0].DB", "Peers[0].Schema", "Peers[0].ConsoleURL", `Peers[2].Name "mail" is used twice`} {
		require.ErrorContains(t, err, field)
	}
	require.NotContains(t, err.Error(), "hunter2")
}

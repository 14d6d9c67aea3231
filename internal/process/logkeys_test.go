package process_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/process/logkeys"
)

func TestAMalformedTraceparentIsNotLogged(t *testing.T) {
	for _, header := range []string{
		"", "trace", "00-4bf92f3577b34da6a3ce929d0e0e4736",
		"00-00000000000000000000000000000000-00f067aa0ba902b7-01", "00-4bf92f3577b34da6 a secret 0e4736-00f067aa0ba902b7-01",
	} {
		require.Empty(t, logkeys.Event{Traceparent: header}.Fields(), header)
	}
}

func TestAUUIDIsLoggedIfItIsNotTheEventID(t *testing.T) {
	require.Equal(t, "own", logkeys.Consumed("billing", "orders", "e-1", map[string]string{"millrace_uuid": "own"}).Fields()["message_uuid"])
	require.NotContains(t, logkeys.Consumed("billing", "orders", "e-1", nil).Fields(), "message_uuid")
}

func TestAHeaderNeitherBreaksNorFloodsALine(t *testing.T) {
	require.Equal(t, `"order/1\n\xff"`, logkeys.Event{AggregateType: "order", AggregateID: "1\n\xff"}.Fields()["aggregate"])
	require.Len(t, logkeys.Event{AggregateID: strings.Repeat("x", 1<<20)}.Fields()["aggregate"], 511)
}

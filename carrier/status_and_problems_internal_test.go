package carrier

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A connector without a heartbeat stays connected and confirms nothing while the outbox is quiet.
func TestActiveSlotThatHoldsMuchWALIsAProblem(t *testing.T) {
	t.Parallel()
	f := facts{Status: Status{Carrier: Debezium, Published: true, SlotState: SlotActive, ReceiptsBy: "shop"}, WALLevel: "logical"}
	require.Empty(t, f.problems())
	f.SlotLagBytes = 2 << 30
	require.Len(t, f.problems(), 1)
	require.Equal(t, "slot", f.problems()[0].Part)
}

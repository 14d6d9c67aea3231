package carrier

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/carriers/replication"
)

// A connector without a heartbeat stays connected and confirms nothing while the outbox is quiet.
func TestActiveSlotThatHoldsMuchWALIsAProblem(t *testing.T) {
	t.Parallel()
	f := replication.Facts{Carrier: replication.Debezium, Published: true, SlotState: replication.SlotActive, ReceiptsBy: "shop", WALLevel: "logical"}
	require.Empty(t, problems(f, 0))
	f.SlotLagBytes = 2 << 30
	require.Len(t, problems(f, 0), 1)
	require.Equal(t, "slot", problems(f, 0)[0].Part)
}

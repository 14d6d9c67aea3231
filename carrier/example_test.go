package carrier_test

import (
	"context"
	"fmt"

	"github.com/millrace-go/millrace/carrier"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// Relays are the carrier until you switch.
func ExampleReadStatus() {
	t := &testkit.Example{}
	defer t.Done()
	status, err := carrier.ReadStatus(context.Background(), testkit.Migrated(t), "")
	fmt.Println(status.Carrier, status.Slot, status.Problems, err)
	// Output:
	// relay millrace_outbox [] <nil>
}

//go:build gate

package orders_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/orders"
)

func TestEveryAppliedOperationHasOneEventAndARefusedOneNone(t *testing.T) {
	service, db := newService(t)
	applied, refused := 0, 0
	for _, operation := range orders.Generate(60, 5) {
		_, err := service.Apply(t.Context(), operation)
		if err != nil {
			require.True(t, orders.Refused(err), err)
			refused++
			continue
		}
		applied++
	}
	require.Positive(t, refused)
	require.Equal(t, 60, scan[int](t, db, "select count(*) from millrace_demo.orders"))
	require.Equal(t, applied, scan[int](t, db, "select count(*) from millrace.outbox"))
	require.Equal(t, applied, scan[int](t, db, "select sum(version) from millrace_demo.orders"), "a version for each event")
}

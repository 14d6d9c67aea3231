package format_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/format/header"
)

// A recreated topic starts again at offset 0, so the same offset can hold a different event.
func TestDerivedIDsTellRecordsApart(t *testing.T) {
	at := time.UnixMilli(1_790_000_000_000)
	base := event.Delivery{Topic: "orders", Partition: 1, Offset: 7, Timestamp: at}
	id := header.DeriveID(base, []byte("body"))
	require.Equal(t, id, header.DeriveID(base, []byte("body")), "stable")
	require.NoError(t, naming.ValidateID(id))
	for name, other := range map[string]string{
		"topic":     header.DeriveID(event.Delivery{Topic: "orders1", Partition: 1, Offset: 7, Timestamp: at}, []byte("body")),
		"partition": header.DeriveID(event.Delivery{Topic: "orders", Partition: 2, Offset: 7, Timestamp: at}, []byte("body")),
		"offset":    header.DeriveID(event.Delivery{Topic: "orders", Partition: 1, Offset: 8, Timestamp: at}, []byte("body")),
		"timestamp": header.DeriveID(event.Delivery{Topic: "orders", Partition: 1, Offset: 7, Timestamp: at.Add(time.Millisecond)}, []byte("body")),
		"body":      header.DeriveID(base, []byte("other")),
	} {
		require.NotEqual(t, id, other, name)
	}
}

package guides

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func TestRepositoriesFindTheTransactionOfTheInbox(t *testing.T) {
	t.Parallel()
	var own, shared any
	handler := middleware.Dedup{DB: testkit.Migrated(t), Consumer: "billing"}.Middleware(ShareTransaction(func(msg *message.Message) ([]*message.Message, error) {
		own, _ = event.TxFromContext(msg.Context())
		shared = msg.Context().Value(txKey{})
		return nil, nil
	}))
	msg := message.NewMessage("1", nil)
	msg.Metadata[event.IDKey] = "1"
	msg.SetContext(event.ContextWithDelivery(t.Context(), event.Delivery{Topic: "orders"}))
	_, err := handler(msg)
	require.NoError(t, err)
	require.NotNil(t, shared)
	require.Same(t, own, shared)
}

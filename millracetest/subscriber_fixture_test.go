package millracetest_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
)

func runOwnRouter(t *testing.T, kit *millracetest.Kit, handler message.NoPublishHandlerFunc, chain ...message.HandlerMiddleware) (stop func()) {
	t.Helper()
	router, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(t, err)
	router.AddMiddleware(chain...)
	billing, err := kit.Subscriber("orders.billing")
	require.NoError(t, err)
	router.AddConsumerHandler("bill", "orders", billing, handler)
	return testkit.Run(t, router)
}

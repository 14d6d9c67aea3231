//go:build gate

package browser_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
)

func TestThreeClicksLeadFromANumberInAPayloadToTheError(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	require.NoError(t, s.pipeline.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error {
		msg := message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte(`{"order": "o-4711", "currency": "Euro"}`)) // no type, aggregate or key
		return s.pipeline.Outbox().Publish(s.topic, msg)
	}))
	s.await(1, "millrace.inbox where state = 'dead'")

	s.open("/operator/")
	s.fill("q", "o-4711")
	s.press("[role=search] button")
	s.press("#in-payloads")
	require.NotContains(t, s.page.MustInfo().URL, "4711")
	s.press("a.id")
	s.see("main", s.billing)
	s.see("pre", `unknown currency "Euro"`)
}

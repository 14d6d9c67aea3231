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

func TestTextFromThePayloadViewIsFound(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	id := s.place("4711", "XTS")
	s.place("4712", "EUR")
	s.open("/operator/event?id=" + id)
	for _, text := range []string{s.page.MustElement("pre").MustText(), `"currency": "XTS"`} {
		s.open("/operator/payloads")
		s.fill("contains", text)
		s.press(".filters button")
		s.see("h2", "^1 event")
		s.see("a.id", id)
	}
}

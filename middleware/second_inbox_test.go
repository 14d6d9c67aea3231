package middleware_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// A subscriber ends the context with the ack, and does not deliver the event again. A rollback would then lose it.
func TestAfterItsAckAnEventAlsoTakesEffectInASecondInbox(t *testing.T) {
	t.Parallel()
	first, second := testkit.Migrated(t), testkit.Migrated(t)
	store, err := inbox.NewStore(second, inbox.Config{})
	require.NoError(t, err)
	for _, c := range []struct {
		id, secondID string
		acks         bool
		rows         int
	}{
		{id: "acked", secondID: "acked", acks: true, rows: 1},
		{id: "only-cancelled", secondID: "only-cancelled"},
		{id: "acked-alone", secondID: "another-event", acks: true},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		msg := message.NewMessageWithContext(ctx, c.id, []byte("paid"))
		msg.Metadata[event.IDKey] = c.id
		dedup := middleware.Dedup{DB: first, Consumer: "billing", Logger: watermill.NopLogger{}}
		_, err := dedup.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			e := inbox.Event{Consumer: "billing", ID: c.secondID, Payload: msg.Payload}
			_, err := store.Once(msg.Context(), e, inbox.Limits{}, func(ctx context.Context, _ *sql.Tx) error {
				if c.acks {
					msg.Ack()
				}
				cancel()
				<-ctx.Done()
				return nil
			})
			return nil, err
		})(msg)
		cancel()

		const count = "select count(*) from millrace.inbox where event_id = $1"
		require.Equal(t, c.rows, testkit.Scan[int](t, first, count, c.id), "%s: %v", c.id, err)
		require.Equal(t, c.rows, testkit.Scan[int](t, second, count, c.secondID), "%s: %v", c.id, err)
	}
}

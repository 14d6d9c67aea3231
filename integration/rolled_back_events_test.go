package integration_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestTheEventsOfAFailedAttemptAreCountedInTheLogAndInItsRow(t *testing.T) {
	t.Parallel()
	s, log := newSystem(t, 1), new(testkit.Log)
	p, err := pipeline.New(s.db, pipeline.Config{Broker: pipeline.Postgres, ReplayInterval: tick}, log)
	require.NoError(t, err)
	refusals := map[string]int{"dead": 2, "parked": 1, "silent": 0}
	require.NoError(t, p.Handle("booking", s.topic, handlers.Raw(func(ctx context.Context, _ *sql.Tx, msg *message.Message) error {
		for range refusals[msg.UUID] {
			if err := p.Publisher().Publish("refusals", message.NewMessageWithContext(ctx, "", nil)); err != nil {
				return err
			}
		}
		if msg.UUID == "parked" {
			return errFailed
		}
		return event.Permanent(errFailed)
	})))
	testkit.Run(t, p)
	for id, want := range refusals {
		s.publish(s.topic, event.New("seat.booked", nil, event.WithID(id), event.PartitionKey(id)))
		testkit.AwaitQuery(t, s.db, 1, patience, tick, "select count(*) from millrace.inbox where event_id = $1", id)
		row, err := s.inbox.Show(t.Context(), "booking", id)
		require.NoError(t, err)
		events, stack := inbox.CutRolledBack(row.Stack)
		require.Equal(t, []any{want, "", errFailed.Error()}, []any{events, stack, row.LastError}, id)
	}
	for line, field := range map[string]string{"Event is given up": "rolled_back_events:2", "its event is parked": "rolled_back_events:1"} {
		require.Eventually(t, func() bool {
			return len(log.Matching(func(l string) bool { return strings.Contains(l, line) && strings.Contains(l, field) })) > 0
		}, patience, tick, line)
	}
}

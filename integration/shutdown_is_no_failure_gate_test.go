//go:build gate

package integration_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// A shutdown cancels handlers during long database calls. Their events are handled again after the restart, and the
// cancelled attempts do not count. The last event was already handled, but committing its offset would skip the others.
func TestShutdownIsNoFailure(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("projection")
	messages, ids := orderEvents(6)
	last := ids[5]
	s.produce(records(s.topic, messages)...)
	started := make(chan struct{}, 100)
	p := s.pipeline(pipeline.Config{ConsumeOnly: true, CloseTimeout: time.Second})
	require.NoError(t, p.Handle(consumer, s.topic, handlers.Raw(func(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
		if err := effect(ctx, consumer, msg); err != nil {
			return err
		}
		if msg.UUID == last {
			return nil
		}
		started <- struct{}{}
		_, err := tx.ExecContext(ctx, "select pg_sleep(60)")
		return err
	})))
	ended := s.launch(p)
	for range ids[1:] {
		<-started
	}
	s.awaitEffects(consumer, last)
	began := time.Now()
	require.NoError(t, p.Close())
	require.NoError(t, <-ended)
	require.Greater(t, time.Since(began), time.Second, "handlers had their time")
	require.Less(t, time.Since(began), 15*time.Second)
	require.True(t, s.logged("messages:5"), "how many were not finished")
	require.Empty(t, started, "each was tried once")
	require.Equal(t, []string{last}, s.column("select event_id from millrace.inbox"))
	require.Equal(t, []string{last}, s.effects(consumer))
	require.Zero(t, s.count("select count(*) from millrace.outbox"), "no dead letter")
	require.EqualValues(t, len(ids), s.lag(consumer, s.topic))

	s.consume(consumer, s.topic, apply(consumer))
	s.awaitEffects(consumer, ids...)
	require.Equal(t, []string{"1"}, s.column("select distinct attempts::text from millrace.inbox"))
	require.Empty(t, s.dead(consumer))
}

// A busy consumer restarts repeatedly. Some handlers finish within the close timeout. Slow handlers are cancelled, including
// handlers of parked events. Some events really fail once, and only these failures count. No event dies, and each takes effect once
// and in order.
func TestShutdownUnderLoadIsNoFailure(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	const restarts = 4
	n := 400 * scale(t)
	s := newSystem(t, 2)
	consumer := s.name("projection")
	var ids []string
	for i := range n {
		msg := orderEvent(fmt.Sprintf("order-%d", i%40), i/40+1)
		ids = append(ids, msg.UUID)
		s.produce(copyOf(msg, s.topic, int32(i%40%2)))
	}
	var failed, slow counter
	handle := func(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
		if err := effect(ctx, consumer, msg); err != nil {
			return err
		}
		// Of each order, one version fails once and the next is slow for as long as it is not cancelled.
		if strings.HasSuffix(msg.UUID, "5-v3") && failed.of(msg.UUID) == 0 {
			failed.add(msg.UUID)
			return errFailed
		}
		if strings.HasSuffix(msg.UUID, "5-v4") && slow.add(msg.UUID) == 1 {
			<-ctx.Done()
			return ctx.Err()
		}
		_, err := tx.ExecContext(ctx, "select pg_sleep(0.005)")
		return err
	}
	begun := func() bool { // by all that are slow: one that the last run has first would be cancelled by nobody
		return slow.of("order-5-v4") > 0 && slow.of("order-15-v4") > 0 && slow.of("order-25-v4") > 0 && slow.of("order-35-v4") > 0
	}
	for restart := range restarts + 1 {
		p := s.pipeline(pipeline.Config{
			ConsumeOnly: true, CloseTimeout: 200 * time.Millisecond, Retry: noRetries,
			Park: middleware.Park{MaxRounds: 1, MinDelay: 20 * time.Millisecond, MaxDelay: 40 * time.Millisecond},
		})
		require.NoError(t, p.Handle(consumer, s.topic, handlers.Raw(handle)))
		stop := s.start(p)
		if restart < restarts {
			s.await(func() bool {
				return len(s.effects(consumer)) >= n*(restart+1)/(restarts+2) && (restart < restarts-1 || begun())
			})
			stop()
		}
	}
	s.awaitEffects(consumer, ids...)
	requireAscending(t, s.effects(consumer))
	s.awaitCommitted(consumer, s.topic)
	require.Equal(t, 4, s.count("select count(*) from millrace.inbox where attempts = 2"), "those that failed, and no others")
	require.Equal(t, n, s.count("select count(*) from millrace.inbox where attempts = 1 + (event_id like '%5-v3')::integer and state = 'done'"))
	require.Zero(t, s.count("select count(*) from millrace.outbox"), "no dead letter")
	require.Equal(t, 2, slow.of("order-5-v4"), "cancelled, and redone once")
}

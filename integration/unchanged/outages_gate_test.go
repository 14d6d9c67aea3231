//go:build gate

package unchanged_test

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

func TestARestartOfPostgreSQLRepeatsOnlyTheWrite(t *testing.T) {
	t.Parallel()
	for _, broker := range []string{"kafka", "postgres"} {
		t.Run(broker, func(t *testing.T) {
			t.Parallel()
			server := testkit.StartPostgres(t)
			db := testkit.Open(t, "postgres", server.DSN())
			err := migrations.Up(t.Context(), db, migrations.Config{})
			require.NoError(t, err)
			s, want := newServiceOn(t, broker, db, server.DSN()), series("a", 0, 600)
			s.backlog(want...)
			handler, entered, release := holdAt(t, "a-300")
			s.start(handlers.ConsumerConfig{}, handler)
			await(t, entered, "the handler runs")
			require.NoError(t, server.Stop())
			release()
			s.awaitError("its inbox row cannot be written")
			testkit.RestartPostgres(t, server)
			s.eventually("the database answers", func() bool { return db.PingContext(t.Context()) == nil })
			s.awaitRows("done", len(want))
			require.Equal(testkit.Promise(t), want, s.seen())
		})
	}
}

func TestHealthNamesANackedEventButNoHandlerWithoutALimit(t *testing.T) {
	t.Parallel()
	nacking, waiting := newService(t, "postgres"), newService(t, "postgres")
	stalled := nacking.start(handlers.ConsumerConfig{}, func(msg *message.Message) error {
		select { // as long as a Retry takes
		case <-time.After(1200 * time.Millisecond):
		case <-msg.Context().Done():
		}
		return errNotYet
	})
	handler, entered, release := holdAt(t, "a-0")
	defer release()
	slow := waiting.start(handlers.ConsumerConfig{}, handler)
	waiting.write("a-0")
	await(t, entered, "the slow handler runs")
	nacking.write("a-0")
	var stall, other error
	require.Eventually(t, func() bool {
		other, stall = slow.Health(t.Context()), stalled.Health(t.Context())
		return stall != nil && strings.Contains(stall.Error(), "has stood at the same event")
	}, patience, 200*time.Millisecond)
	require.NotErrorIs(t, errors.Join(stall, other), pipeline.ErrHandlerHangs)
	if other != nil {
		require.NotContains(t, other.Error(), "has stood")
	}
}

func TestAClaimIsRenewedWhileItsHandlerRuns(t *testing.T) {
	t.Parallel()
	s := newService(t, "postgres")
	hold, entered, release := holdAt(t, "a-0")
	defer release()
	var first sync.Once
	own := handlers.ConsumerConfig{HandlerTimeout: time.Millisecond, Park: &middleware.Park{MinDelay: tick}, Retry: &middleware.Retry{MaxRetries: middleware.NoRetries}}
	s.startNoting(own, func(msg *message.Message) (err error) {
		if first.Do(func() { err = event.RetryAfter(errNotYet, tick) }); err != nil {
			return err
		}
		return hold(msg)
	})
	s.write("a-0")
	await(t, entered, "the second round runs")
	claimEnd := func() time.Time { return testkit.Scan[time.Time](t, s.db, "select due_at from millrace.inbox") }
	before := claimEnd()
	s.eventually("the claim is renewed", func() bool { return claimEnd().After(before) })
	release()
	s.awaitRows("dead", 1) // its nil comes after the time limit
	require.Len(t, s.seen(), 2)
}

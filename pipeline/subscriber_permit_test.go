package pipeline_test

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

var (
	oneAttempt  = middleware.Retry{MaxRetries: middleware.NoRetries}
	parkForLong = middleware.Park{MaxRounds: 5, MinDelay: time.Hour, MaxDelay: time.Hour}
)

// laterRounds is a handler that fails the events whose id begins with "p" when they arrive, and stays in their later rounds until release.
type laterRounds struct {
	entered  chan string
	released chan struct{}
	release  func()
	arrivals atomic.Int32 // of the other events
}

func newLaterRounds() *laterRounds {
	released := make(chan struct{})
	return &laterRounds{entered: make(chan string, 10), released: released, release: sync.OnceFunc(func() { close(released) })}
}

func (l *laterRounds) handle(msg *message.Message) error {
	_, parked := inbox.ReplayedFromContext(msg.Context())
	switch {
	case parked:
		l.entered <- msg.UUID
		<-l.released
	case strings.HasPrefix(msg.UUID, "p"):
		return errors.New("not yet")
	default:
		l.arrivals.Add(1)
	}
	return nil
}

// runParking runs a handler whose failed events are parked at once, until makeDue.
func (m *team) runParking(handler message.NoPublishHandlerFunc, parallelism int) *message.Router {
	return m.runOwn(handler, handlers.ConsumerConfig{Retry: &oneAttempt, Park: &parkForLong, Parallelism: parallelism}, m.p.Middleware)
}

func (m *team) runOwn(handler message.NoPublishHandlerFunc, config handlers.ConsumerConfig, chain ...message.HandlerMiddleware) *message.Router {
	subscriber, err := m.p.SubscriberWith(m.name, config)
	require.NoError(m.t, err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddConsumerHandler("bill", m.topic, subscriber, handler).AddMiddleware(chain...)
	testkit.Run(m.t, router)
	return router
}

func (m *team) park(ids ...string) {
	m.writeKeys(m.topic, ids...)
	m.await(m.rows, strings.Join(ids, " parked, ")+" parked")
}

func (m *team) makeDue() {
	testkit.Exec(m.t, m.db, "update millrace.inbox set due_at = clock_timestamp() where state = 'parked'")
}

func (m *team) requireBeside(l *laterRounds) {
	defer l.release()
	m.park("p1", "p2")
	m.makeDue()
	testkit.Receive(m.t, l.entered)
	testkit.Receive(m.t, l.entered)
	m.writeKeys(m.topic, "n")
	m.await(m.rows, "n done")
}

func TestParallelismLetsParkedEventsRunBesideOthers(t *testing.T) {
	t.Parallel()
	m, l := newTeam(t), newLaterRounds()
	m.runParking(l.handle, 4)
	m.requireBeside(l)
}

func TestParkedEventsAreNotStrandedByAReaderThatIgnoresThem(t *testing.T) {
	t.Parallel()
	m, l := newTeam(t), newLaterRounds()
	l.release()
	m.runParking(l.handle, 0)
	m.park("p1", "p2")
	testkit.Exec(t, m.db, "update millrace.inbox_cursor set owner = gen_random_uuid(), lease_until = clock_timestamp() + interval '1 hour'")
	require.Eventually(t, func() bool { return m.infoLines("Starting over") > 0 }, patience, 20*time.Millisecond)
	m.makeDue()
	m.await(m.rows, "p1 done, p2 done")
	require.Positive(t, m.infoLines("no reader of their topic"))
}

func TestTwoDeadLettersInOneChainDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	m.run(nothing, middleware.DeadLetter{DB: m.db}.Middleware, middleware.DeadLetter{DB: m.db}.Middleware, middleware.Dedup{DB: m.db}.Middleware)
	m.write("a")
	m.await(m.rows, "a done")
}

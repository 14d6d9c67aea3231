//go:build gate

package recovery_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/pipeline"
)

// twoHours differs from the default of a day, and from no parking.
var twoHours = middleware.Park{For: 2 * time.Hour}

// waysToConsume each add a consumer whose own Park is the given one, which may be nil.
var waysToConsume = map[string]func(*fault, *middleware.Park){
	"On":         func(f *fault, own *middleware.Park) { f.asRoute(handlers.ConsumerConfig{Park: own}) },
	"Call":       func(f *fault, own *middleware.Park) { f.asCall(handlers.ConsumerConfig{Park: own}) },
	"Middleware": func(f *fault, own *middleware.Park) { f.onOwnRouter(handlers.ConsumerConfig{Park: own}) },
	"RateLimit": func(f *fault, own *middleware.Park) {
		f.asRoute(handlers.ConsumerConfig{Park: own, RateLimit: handlers.RateLimit{Events: 100}})
	},
	"NoTransaction": func(f *fault, own *middleware.Park) {
		f.onOwnRouter(handlers.ConsumerConfig{Park: own, NoTransaction: true})
	},
	"OnSlice": func(f *fault, own *middleware.Park) {
		handle := func(context.Context, *sql.Tx, []handlers.Item[job]) error { return f.work(false) }
		route := handlers.Event[job]{Topic: "jobs", Type: "queued"}.OnSlice(handle)
		require.NoError(f.t, f.Consume("worker", handlers.ConsumerConfig{Park: own}, route))
	},
	"own chain": func(f *fault, own *middleware.Park) {
		subscriber, err := f.Subscriber("worker")
		require.NoError(f.t, err)
		router := message.NewDefaultRouter(nil)
		router.AddMiddleware(middleware.DeadLetter{DB: f.DB(), Park: twoHours}.Middleware, middleware.Dedup{DB: f.DB()}.Middleware)
		router.AddConsumerHandler("work", "jobs", subscriber, func(*message.Message) error { return f.work(false) })
		testkit.Run(f.t, router)
	},
}

func TestParkForMeansTheSameInEachWayToConsume(t *testing.T) {
	t.Parallel()
	for name, start := range waysToConsume {
		t.Run(name+"/ConsumerConfig", func(t *testing.T) {
			t.Parallel()
			f := newFault(t)
			start(f, &twoHours)
			f.requireRetriesForTwoHours()
		})
		t.Run(name+"/Config", func(t *testing.T) {
			t.Parallel()
			config := millracetest.Config{ServerURL: testkit.DSN(t)}
			config.Router.Park = twoHours
			f := &fault{t: t, Kit: millracetest.New(t, config)}
			start(f, nil)
			f.requireRetriesForTwoHours()
		})
	}
}

// requireRetriesForTwoHours lets an event fail until it is a dead letter. Its replay gets the whole time again, and then succeeds.
func (f *fault) requireRetriesForTwoHours() {
	t := f.t
	const clocksSQL = "select count(*) from millrace.inbox_call"
	const longestPause = 5 * time.Minute
	failForAlmostTwoHours := func() {
		f.Advance(5 * time.Second)
		f.age("1 hour 45 minutes")
		f.Advance(longestPause + time.Minute)
		require.Empty(t, f.DeadLetters())
	}
	f.send("a", 0)
	failForAlmostTwoHours()
	f.age("15 minutes")
	f.Advance(longestPause + time.Minute)
	require.Len(t, f.DeadLetters(), 1)
	require.Zero(t, testkit.Scan[int](t, f.DB(), clocksSQL))

	f.replay()
	failForAlmostTwoHours()
	f.over.Store(true)
	f.Advance(longestPause + time.Minute)
	require.EqualValues(t, 1, f.handled.Load())
	require.Zero(t, testkit.Scan[int](t, f.DB(), clocksSQL))
}

// An event that was parked under MaxRounds has no retry clock, and may have had any number of rounds.
func TestAnEventThatWasParkedWithoutForContinuesUnderFor(t *testing.T) {
	t.Parallel()
	const earlierRounds = 400
	s := newConsumingService(t, pipeline.Postgres)
	s.park("old", 1)
	testkit.Exec(t, s.db, "delete from millrace.inbox_call")
	testkit.Exec(t, s.db, "update millrace.inbox set rounds = $1, due_at = now()", earlierRounds)
	repair := s.fail(errDown)
	s.start(handlers.ConsumerConfig{Park: &twoHours}, s.handler())
	require.Eventually(t, func() bool { return s.count("millrace.inbox where rounds > $1", earlierRounds) == 1 }, patience, 20*time.Millisecond)
	repair()
	s.awaitDone(1)
}

func (f *fault) replay() {
	store, err := inbox.NewStore(f.DB(), inbox.Config{})
	require.NoError(f.t, err)
	require.NoError(f.t, store.Replay(f.t.Context(), "worker", "a", inbox.By{Actor: "operator", Reason: "mended"}))
}

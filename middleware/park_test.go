package middleware_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

var soon = middleware.Park{MaxRounds: 2, MinDelay: 10 * time.Millisecond, MaxDelay: 20 * time.Millisecond}

// dispositions records what became of each event.
type dispositions struct {
	mutex sync.Mutex
	all   []string
}

func (d *dispositions) add(msg *message.Message, end inbox.Disposition) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	d.all = append(d.all, fmt.Sprintf("%s %s %s", msg.Metadata[event.IDKey], end.State, end.Class))
}

func (d *dispositions) get() []string {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return slices.Clone(d.all)
}

func (r *rig) parking(park middleware.Park, retry middleware.Retry, ends *dispositions) []message.HandlerMiddleware {
	chain := r.chain()
	chain[1] = middleware.DeadLetter{
		DB: r.db, Consumer: "projection", Publisher: r.outbox, Park: park, OnDisposed: ends.add,
	}.Middleware
	chain[2] = retry.Middleware
	return chain
}

func (r *rig) keyed(id, key string) *message.Message {
	return r.at(event.New("order.paid", []byte(id), event.WithID(id)), event.Delivery{Topic: "orders", Key: []byte(key)})
}

// journal is a handler that fails for some events and notes which it was called for.
type journal struct {
	mutex  sync.Mutex
	broken map[string]bool
	calls  []string
}

func (j *journal) handle(msg *message.Message) error {
	j.mutex.Lock()
	defer j.mutex.Unlock()
	id := msg.Metadata[event.IDKey]
	j.calls = append(j.calls, id)
	if j.broken[id] {
		return errFailed
	}
	return write(msg)
}

func (j *journal) mend(id string) {
	j.mutex.Lock()
	defer j.mutex.Unlock()
	delete(j.broken, id)
}

func (j *journal) called(id string) (n int) {
	j.mutex.Lock()
	defer j.mutex.Unlock()
	for _, called := range j.calls {
		if called == id {
			n++
		}
	}
	return n
}

var (
	once       = middleware.Retry{MaxRetries: middleware.NoRetries}
	projection = func(h message.NoPublishHandlerFunc) map[string]message.NoPublishHandlerFunc {
		return map[string]message.NoPublishHandlerFunc{"projection": h}
	}
)

func TestAnEventThatFailsIsParkedThenDeadAndItsFollowersGoOnInOrder(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ends, handler := &dispositions{}, &journal{broken: map[string]bool{"e-1": true}}
	retry := middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}
	chain := slices.Insert(r.parking(soon, retry, ends), 2, func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			msg.Metadata["changed"] = "on the way in"
			return h(msg)
		}
	})
	r.router(chain, projection(handler.handle))
	r.deliver(r.keyed("e-1", "a"), r.keyed("e-2", "a"), r.keyed("b-1", "b"), r.keyed("e-3", "a"))
	require.Equal(t, []string{"e-1 parked transient", "e-2 blocked ", "e-3 blocked "}, ends.get())
	require.Zero(t, handler.called("e-2"))
	require.Equal(t, 1, r.effects(), "another key goes on")
	blocked, err := r.store.Show(t.Context(), "projection", "e-2")
	require.NoError(t, err)
	require.NotContains(t, blocked.Headers, "changed", "it is parked as it was delivered")

	r.replays("projection", chain, handler.handle)
	r.eventually("select count(*) from millrace.inbox where event_id = 'e-3' and state = 'done'")
	require.Equal(t, "e-1 parked transient,e-2 blocked ,e-3 blocked ,e-1 parked transient,e-1 dead transient", strings.Join(ends.get(), ","))
	require.Equal(t, 6, handler.called("e-1"), "at once and in two rounds, twice each")
	require.Equal(t, 1, r.count("select count(*) from millrace.inbox where event_id = 'e-1' and attempts = 6 and deaths = 1 and state = 'dead'"))
	require.Equal(t, []string{"e-2", "e-3"}, handler.calls[len(handler.calls)-2:])
	require.Len(t, r.published(), 1)
	require.Equal(t, "dlq:projection:e-1:1", r.published()[0].id)

	// A replay gets one round, even if Park allows more.
	r.replay("projection", "e-1")
	r.eventually("select count(*) from millrace.inbox where event_id = 'e-1' and state = 'dead' and deaths = 2")
	require.Equal(t, 8, handler.called("e-1"))
	require.Zero(t, r.count("select count(*) from millrace.inbox_key"))
}

func TestAParkedEventTakesEffectOnceItsHandlerIsMended(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ends, handler := &dispositions{}, &journal{broken: map[string]bool{"e-1": true}}
	park := soon
	park.MaxRounds = 1_000_000
	chain := r.parking(park, once, ends)
	r.router(chain, projection(handler.handle))
	r.replays("projection", chain, handler.handle)
	r.deliver(r.keyed("e-1", "a"), r.keyed("e-2", "a"), r.keyed("e-3", "a"))
	require.Eventually(t, func() bool { return handler.called("e-1") > 3 }, patience, tick)
	require.Zero(t, handler.called("e-2"))
	handler.mend("e-1")
	r.eventually("select count(*) from millrace.inbox where event_id = 'e-3' and state = 'done'")
	require.Equal(t, []string{"e-1", "e-2", "e-3"}, handler.calls[len(handler.calls)-3:])
	require.Equal(t, 3, r.effects())
	require.Empty(t, r.published())
}

func TestAFailureThatNoRoundCanMendIsNotParked(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ends := &dispositions{}
	r.router(r.parking(soon, once, ends), projection(func(*message.Message) error { return event.Permanent(errFailed) }))
	r.deliver(r.keyed("e-1", "a"))
	require.Equal(t, []string{"e-1 dead permanent"}, ends.get())
}

func TestUnderSkipFollowersPassAnEventThatIsParked(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ends, handler := &dispositions{}, &journal{broken: map[string]bool{"e-1": true}}
	park := soon
	park.Policy = inbox.Skip
	r.router(r.parking(park, once, ends), projection(handler.handle))
	r.deliver(r.keyed("e-1", "a"), r.keyed("e-2", "a"))
	require.Equal(t, []string{"e-1 parked transient"}, ends.get())
	require.Equal(t, 1, r.count("select count(*) from effect where event_id = 'e-2'"))
}

func TestWithoutParkANewEventStillWaitsForAReplayOfItsKey(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ends, handler := &dispositions{}, &journal{broken: map[string]bool{"e-1": true}}
	chain := r.parking(middleware.Park{}, middleware.Retry{InitialInterval: time.Millisecond}, ends)
	r.router(chain, projection(handler.handle))
	r.deliver(r.keyed("e-1", "a"))
	require.Equal(t, []string{"e-1 dead transient"}, ends.get())
	require.Equal(t, 4, handler.called("e-1"))
	handler.mend("e-1")
	r.replay("projection", "e-1")
	r.deliver(r.keyed("e-2", "a"))
	require.Equal(t, []string{"e-1 dead transient", "e-2 blocked "}, ends.get())
	r.replays("projection", chain, handler.handle)
	r.eventually("select count(*) from millrace.inbox where event_id = 'e-2' and state = 'done'")
	require.Equal(t, []string{"e-1", "e-2"}, handler.calls[len(handler.calls)-2:])
}

func TestABlockedEventIsNoFailureToRetry(t *testing.T) {
	retry := middleware.Retry{OnRetryHook: func(int, time.Duration) { panic("retried") }}
	msg := message.NewMessage("m", nil)
	_, err := retry.Middleware(func(*message.Message) ([]*message.Message, error) {
		return nil, fmt.Errorf("%w: %w", inbox.ErrInfrastructure, inbox.ErrBlocked)
	})(msg)
	require.ErrorIs(t, err, inbox.ErrBlocked)
}

func TestADeliveryThatIsBlockedAndIsNotIsReturned(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	calls := 0
	h := r.parking(soon, once, &dispositions{})[1](func(*message.Message) ([]*message.Message, error) {
		calls++
		return nil, fmt.Errorf("%w: %w", inbox.ErrInfrastructure, inbox.ErrBlocked)
	})
	_, err := h(r.keyed("e-1", "a"))
	require.ErrorIs(t, err, inbox.ErrBlocked)
	require.Equal(t, 3, calls)
}

// The key is free again by the time the message would be put behind: it is handled in its own delivery.
func TestAnEventWhoseKeyIsFreeAgainIsHandledAtOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ends, calls := &dispositions{}, 0
	h := r.parking(soon, once, ends)[1](func(msg *message.Message) ([]*message.Message, error) {
		calls++
		if calls == 1 {
			return nil, fmt.Errorf("%w: %w", inbox.ErrInfrastructure, inbox.ErrBlocked)
		}
		return nil, nil
	})
	msg := r.keyed("e-1", "a")
	msg.SetContext(event.ContextWithDelivery(t.Context(), event.Delivery{Topic: "orders", Key: []byte("a")}))
	_, err := h(msg)
	require.NoError(t, err)
	require.Equal(t, 2, calls)
	require.Empty(t, ends.get())
}

func TestAShutdownInARoundCountsNoAttempt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ends, handler := &dispositions{}, &journal{broken: map[string]bool{"e-1": true}}
	chain := r.parking(soon, once, ends)
	stop := r.router(chain, projection(handler.handle))
	r.deliver(r.keyed("e-1", "a"))
	stop()
	begun := make(chan struct{})
	config := inbox.SubscriberConfig{Consumer: "projection", CloseTimeout: 50 * time.Millisecond, ClaimTime: 3 * time.Second}
	stop = r.replaysWith(config, chain, func(msg *message.Message) error {
		close(begun)
		<-msg.Context().Done()
		return msg.Context().Err()
	})
	<-begun
	stop()
	require.Equal(t, []string{"e-1 parked transient"}, ends.get())
	require.Equal(t, 1, r.count(`select count(*) from millrace.inbox
		where state = 'parked' and rounds = 0 and attempts = 1`))
	handler.mend("e-1")
	r.replays("projection", chain, handler.handle)
	r.eventually("select count(*) from millrace.inbox where state = 'done'")
}

func TestParkNamesEveryBadField(t *testing.T) {
	t.Parallel()
	err := middleware.DeadLetter{Publisher: newRig(t).outbox, Park: middleware.Park{MaxRounds: 1}}.Validate()
	require.ErrorContains(t, err, "Park needs DB")
	err = middleware.Park{MaxRounds: -1, MinDelay: -1, MaxDelay: -2, Policy: 7}.Validate()
	for _, field := range []string{"MaxRounds", "MinDelay", "MaxDelay", "Policy"} {
		require.ErrorContains(t, err, field)
	}
	require.NoError(t, middleware.Park{}.Validate())
}

func TestAnInvalidParkForIsRefusedWithItsReason(t *testing.T) {
	t.Parallel()
	const week = 7 * 24 * time.Hour
	require.NoError(t, middleware.Park{For: week}.Validate())
	require.ErrorContains(t, middleware.Park{For: week + time.Second}.Validate(), "For: 168h0m1s is too long")
	require.ErrorContains(t, middleware.Park{For: -time.Hour}.Validate(), "For: -1h0m0s is negative")
	require.ErrorContains(t, middleware.Park{For: time.Hour, MaxRounds: 3}.Validate(), "For and MaxRounds are both set")
	withoutDB := middleware.DeadLetter{Publisher: newRig(t).outbox, Park: middleware.Park{For: time.Hour}}
	require.ErrorContains(t, withoutDB.Validate(), "Park needs DB")
}

func TestRoundsAreFurtherAndFurtherAwayWithinTheirBounds(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	park := middleware.Park{MaxRounds: 100, MinDelay: 10 * time.Second, MaxDelay: time.Minute}
	chain := r.parking(park, once, &dispositions{})
	r.router(chain, projection(failing(&atomicCounter{})))
	r.replays("projection", chain, failing(&atomicCounter{}))
	r.deliver(r.keyed("e-1", "a"))
	for rounds, bounds := range [][2]int{{10, 20}, {20, 40}, {30, 60}, {30, 60}} {
		r.eventually("select count(*) from millrace.inbox where rounds = $1 and due_at - updated_at between $2 * interval '1 s' and $3 * interval '1 s'",
			rounds, bounds[0], bounds[1])
		testkit.Exec(t, r.db, "update millrace.inbox set due_at = millrace.clock()")
	}
}

func TestTheTimeOfAllAttemptsCoversEveryPause(t *testing.T) {
	retry := middleware.Retry{MaxRetries: 3, InitialInterval: 100 * time.Millisecond, MaxInterval: 300 * time.Millisecond, Multiplier: 2, Jitter: 0.5}
	require.Equal(t, 4*time.Second+900*time.Millisecond, retry.MaxTime(time.Second)) // 150 + 300 + 450 ms
	require.Equal(t, time.Second, middleware.Retry{MaxRetries: middleware.NoRetries}.MaxTime(time.Second))
	require.Greater(t, middleware.Retry{MaxRetries: math.MaxInt, Multiplier: 1 + 1e-12}.MaxTime(math.MaxInt64), 365*24*time.Hour)
}

// Both events fail once and would succeed the second time.
func TestAFollowerGetsAsManyAttemptsAsTheEventItWaitedFor(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	park := soon
	park.MaxRounds = 1
	calls := map[string]int{}
	handler := func(msg *message.Message) error {
		id := string(msg.Payload)
		if calls[id]++; calls[id] == 1 {
			return errFailed
		}
		return write(msg)
	}
	chain := r.parking(park, once, &dispositions{})
	stop := r.router(chain, projection(handler))
	r.deliver(r.keyed("e-1", "a"), r.keyed("e-2", "a"))
	stop()
	r.replays("projection", chain, handler)
	r.eventually("select count(*) from millrace.inbox where event_id = 'e-1' and state = 'done'")
	r.eventually("select count(*) from millrace.inbox where event_id = 'e-2' and state in ('done', 'dead')")
	require.Empty(t, r.dead())
}

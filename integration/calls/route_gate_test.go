//go:build gate

package calls_test

import (
	"context"
	"database/sql"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
)

func TestFailedCallBlocksOnlyItsKey(t *testing.T) {
	t.Parallel()
	p := &provider{answer: func(_ context.Context, i invoice, try int) error {
		if i.ID == "a1" && try < 3 {
			return &net.OpError{Op: "dial", Err: errDown}
		}
		return nil
	}}
	kit := kitWith(t, handlers.ConsumerConfig{RateLimit: handlers.RateLimit{Events: 1, Per: time.Hour}, Park: &middleware.Park{MinDelay: time.Minute}}, p.route())
	kit.Deliver("invoices", messageOf("a1", "ann"), messageOf("a2", "ann"), messageOf("b1", "bob"), messageOf("b1", "bob"))
	assert.Equal(t, []string{"a1", "b1"}, p.seen())

	kit.Advance(time.Hour)
	assert.Equal(t, []string{"a1", "b1", "a1", "a1", "a2"}, p.seen())
	assert.Equal(testkit.Promise(t), []string{"b1", "a1", "a2"}, paid(t, kit.DB()))
	assert.Len(t, slices.Compact(p.keys["a1"]), 1)
}

func TestCallAndReplayEachHaveADay(t *testing.T) {
	t.Parallel()
	for name, failure := range map[string]error{"failure": errDown, "wait": event.RetryAfter(errDown, 5*time.Hour)} {
		t.Run(name, func(t *testing.T) {
			p := &provider{answer: func(context.Context, invoice, int) error { return failure }}
			kit := kitWith(t, handlers.ConsumerConfig{Park: every(5 * time.Hour), IdempotencyKeyLifetime: 30 * day}, p.route())
			store, err := inbox.NewStore(kit.DB(), inbox.Config{})
			require.NoError(t, err)
			kit.Deliver("invoices", messageOf("a1", "ann"))
			for life := 1; life <= 2; life++ {
				if life == 2 {
					require.NoError(t, store.Replay(t.Context(), "billing", "a1", operator))
				}
				kit.Advance(23 * time.Hour)
				assert.Empty(t, kit.DeadLetters())
				kit.Advance(3 * time.Hour)
				assert.Len(t, kit.DeadLetters(), 1)
				assert.Len(t, p.seen(), 6*life)
			}
		})
	}
}

func TestExplicitSettingsReplaceTheDay(t *testing.T) {
	t.Parallel()
	for calls, config := range map[int]handlers.ConsumerConfig{
		3: {Park: &middleware.Park{MaxRounds: 2}},
		4: {Park: &middleware.Park{}},
		6: {Park: &middleware.Park{MaxRounds: 2}, Retry: &middleware.Retry{MaxRetries: 1}},
	} {
		p := &provider{answer: func(context.Context, invoice, int) error { return errDown }}
		kit := kitWith(t, config, p.route())
		kit.Deliver("invoices", messageOf("a1", "ann"))
		kit.Advance(time.Minute)
		assert.Len(t, kit.DeadLetters(), 1)
		assert.Len(t, p.seen(), calls)
	}
}

func TestUndecodableOutcomeIsADeadLetter(t *testing.T) {
	t.Parallel()
	p := &provider{}
	kit := kitWith(t, handlers.ConsumerConfig{}, p.route())
	_, err := handlers.External{DB: kit.DB(), Consumer: "billing", EventID: "a1"}.Do(t.Context(), "charge", func(context.Context, string) ([]byte, error) {
		return []byte("<receipt/>"), nil
	})
	require.NoError(t, err)
	kit.Deliver("invoices", messageOf("a1", "ann"))
	assert.Len(t, kit.DeadLetters(), 1)
	assert.Empty(t, p.seen())
}

func TestRefusalIsNoUnknownCall(t *testing.T) {
	t.Parallel()
	answer := func(_ context.Context, i invoice, try int) error {
		switch {
		case try == 1 && i.ID == "unsure":
			return errDown
		case try == 1:
			return handlers.Refused(event.RetryAfter(errDown, time.Second))
		}
		return event.Permanent(handlers.Refused(errDown))
	}
	var kit *millracetest.Kit
	byCall, byDo := &provider{answer: answer}, &provider{answer: answer}
	for _, route := range []handlers.Route{byCall.route(), invoiced.On(func(ctx context.Context, _ *sql.Tx, i invoice) error {
		_, err := handlers.External{DB: kit.DB()}.Do(ctx, "charge", func(ctx context.Context, key string) ([]byte, error) {
			_, err := byDo.charge(ctx, key, i)
			return nil, err
		})
		return err
	})} {
		kit = kitWith(t, handlers.ConsumerConfig{}, route)
		kit.Deliver("invoices", messageOf("refused", "ann"), messageOf("unsure", "bob"))
		kit.Advance(time.Minute)
		assert.Len(t, kit.DeadLetters(), 2)
		assert.Equal(t, []string{"unsure"}, testkit.Column[string](t, kit.DB(), "select event_id from millrace.external_unknown"))
	}
}

func TestBackoffAroundRequestedWaits(t *testing.T) {
	t.Parallel()
	tries := map[string]int{}
	park := &middleware.Park{MaxRounds: 20, MinDelay: time.Hour, MaxDelay: 100 * time.Hour}
	kit := kitWith(t, handlers.ConsumerConfig{Park: park, Parallelism: 1}, invoiced.On(func(_ context.Context, _ *sql.Tx, i invoice) error {
		switch tries[i.ID]++; {
		case i.ID == "no wait":
			return event.RetryAfter(errDown, 0)
		case tries[i.ID] <= 5:
			return event.RetryAfter(errDown, time.Second)
		}
		return errDown
	}))
	kit.Deliver("invoices", messageOf("no wait", "ann"), messageOf("waits, then fails", "bob"))
	kit.Advance(time.Minute)
	assert.Equal(t, 2, testkit.Scan[int](t, kit.DB(), "select count(*) from millrace.inbox where due_at - updated_at between '59 min' and '2 h'"))
}

func TestInvalidSettingsAreNamed(t *testing.T) {
	t.Parallel()
	p := &provider{}
	kit := millracetest.New(t, millracetest.Config{ServerURL: testkit.DSN(t)})
	for want, config := range map[string]handlers.ConsumerConfig{
		"RateLimit.Events":             {RateLimit: handlers.RateLimit{Per: time.Second}},
		"RateLimit.Per":                {RateLimit: handlers.RateLimit{Events: 1, Per: -1}},
		"IdempotencyKeyLifetime: 24ns": {IdempotencyKeyLifetime: 24},
		"Batch":                        {RateLimit: handlers.RateLimit{Events: 1}, Batch: 2},
	} {
		require.ErrorContains(t, kit.Consume("billing", config, p.route()), want)
	}
	require.ErrorContains(t, kit.Consume("billing", handlers.ConsumerConfig{}, handlers.Call(invoiced, "", p.charge, nil)), `step ""`)
	_, err := handlers.ByRoute([]handlers.Route{p.route()}, nil)
	require.ErrorContains(t, err, "only in Consume")
}

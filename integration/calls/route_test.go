package calls_test

import (
	"context"
	"database/sql"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	stock "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
)

func kitWith(t *testing.T, config handlers.ConsumerConfig, route handlers.Route) *millracetest.Kit {
	kit := millracetest.New(t, millracetest.Config{Setup: setup, ServerURL: testkit.DSN(t)})
	require.NoError(t, kit.Consume("billing", config, route))
	return kit
}

func with(middleware ...message.HandlerMiddleware) handlers.ConsumerConfig {
	return handlers.ConsumerConfig{Middleware: middleware}
}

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

func TestFailedThenRepeatsNoCall(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]handlers.ConsumerConfig{
		"alone":        {},
		"stock Retry":  with(stock.Timeout(time.Minute), stock.Retry{MaxRetries: 2}.Middleware),
		"hidden error": with(stock.NewIgnoreErrors([]error{errDown}).Middleware),
	} {
		t.Run(name, func(t *testing.T) {
			p, runs := &provider{}, 0
			kit := kitWith(t, config, handlers.Call(invoiced, "charge", p.charge, func(ctx context.Context, tx *sql.Tx, i invoice, receipt string) error {
				err := book(ctx, tx, i, receipt)
				if runs++; runs < 6 {
					return errDown
				}
				return err
			}))
			kit.Deliver("invoices", messageOf("a1", "ann"))
			kit.Advance(time.Minute)
			assert.Len(t, p.seen(), 1)
			assert.Equal(t, 6, runs)
			assert.Equal(testkit.Promise(t), []string{"receipt a1"}, testkit.Column[string](t, kit.DB(), "select receipt from paid"))
		})
	}
}

func TestCallSeesWhatMiddlewareLeft(t *testing.T) {
	t.Parallel()
	type tenantKey struct{}
	p := &provider{answer: func(ctx context.Context, _ invoice, _ int) error {
		_, inTx := event.TxFromContext(ctx)
		assert.False(t, inTx)
		assert.Equal(t, "acme", ctx.Value(tenantKey{}))
		msg, _ := handlers.MessageFromContext(ctx)
		assert.Equal(t, "yes", msg.Metadata["opened"])
		return ctx.Err()
	}}
	passes := map[string]int{}
	kit := kitWith(t, with(stock.Timeout(time.Minute), func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			if passes[msg.UUID]++; msg.UUID == "dropped" || msg.UUID == "missed" && passes[msg.UUID] > 1 {
				return nil, nil
			}
			msg.Payload, msg.Metadata["opened"] = messageOf("opened "+msg.UUID, "ann").Payload, "yes"
			msg.SetContext(context.WithValue(msg.Context(), tenantKey{}, "acme"))
			return h(msg)
		}
	}), p.route())
	kit.Deliver("invoices", messageOf("dropped", "ann"), messageOf("missed", "ann"), messageOf("a1", "ann"))

	assert.Equal(t, []string{"opened missed", "opened a1"}, p.seen())
	assert.Equal(t, []string{"opened a1"}, paid(t, kit.DB()))
	dead := kit.DeadLetters()
	require.Len(t, dead, 1)
	assert.Contains(t, dead[0].LastError, "kept the event from its route")
}

func TestCallContinuesTheRecordsOfExternal(t *testing.T) {
	t.Parallel()
	var keys []string
	kit := kitWith(t, handlers.ConsumerConfig{}, handlers.Call(invoiced, "charge",
		func(_ context.Context, key string, _ invoice) ([]byte, error) {
			keys = append(keys, key)
			return []byte("by Call"), nil
		},
		func(ctx context.Context, tx *sql.Tx, i invoice, receipt []byte) error {
			return book(ctx, tx, i, string(receipt))
		}))
	do := func(id string, result error) (outcome []byte, key string) {
		outcome, err := handlers.External{DB: kit.DB(), Consumer: "billing", EventID: id}.Do(t.Context(), "charge", func(_ context.Context, given string) ([]byte, error) {
			key = given
			return []byte("by Do"), result
		})
		require.ErrorIs(t, err, result)
		return outcome, key
	}
	do("done", nil)
	_, key := do("begun", errDown)
	kit.Deliver("invoices", messageOf("done", "ann"), messageOf("begun", "ann"))

	assert.Equal(t, []string{key}, keys)
	assert.Equal(t, []string{"by Do", "by Call"}, testkit.Column[string](t, kit.DB(), "select receipt from paid order by n"))
	outcome, _ := do("begun", nil)
	assert.Equal(t, "by Call", string(outcome))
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

func TestRollBackFirstRepeatsOnlyThen(t *testing.T) {
	t.Parallel()
	p, runs := &provider{}, 0
	kit := millracetest.New(t, millracetest.Config{ServerURL: testkit.DSN(t), RollBackFirst: true})
	require.NoError(t, kit.Consume("billing", handlers.ConsumerConfig{}, handlers.Call(invoiced, "charge", p.charge, func(context.Context, *sql.Tx, invoice, string) error {
		runs++
		return nil
	})))
	kit.Deliver("invoices", messageOf("a1", "ann"))
	assert.Len(t, p.seen(), 1)
	assert.Equal(t, 2, runs)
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

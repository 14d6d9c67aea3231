package calls_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	stock "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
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

package middleware_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	public "github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// allAtOnce delivers messages at the same time and returns what became of each, by event_id.
func allAtOnce(t *testing.T, handle message.HandlerFunc, messages ...*message.Message) map[string]error {
	t.Helper()
	errs := make([]error, len(messages))
	var working sync.WaitGroup
	for i, msg := range messages {
		working.Go(func() {
			produced, err := handle(msg)
			if len(produced) > 0 {
				err = errors.Join(err, errors.New("messages are left for the router"))
			}
			errs[i] = err
		})
	}
	working.Wait()
	results := map[string]error{}
	for i, msg := range messages {
		results[msg.Metadata[event.IDKey]] = errs[i]
	}
	return results
}

func numbered(n int) (messages []*message.Message) {
	for i := range n {
		messages = append(messages, event.New("order.paid", []byte("{}"), event.WithID(fmt.Sprint("e-", i))))
	}
	return messages
}

func TestWhatAFailedMemberOfABatchReturnedIsNotPublished(t *testing.T) {
	t.Parallel()
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			handle := middleware.Dedup{
				DB: testkit.Open(t, driver, r.dsn), Consumer: "projection", Outbox: r.outbox, OutboxTopic: "invoices",
				Batch: 4, BatchWait: time.Hour,
			}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				produced := []*message.Message{event.New("invoice.due", nil)}
				switch msg.Metadata[event.IDKey] {
				case "e-1":
					produced[0].SetContext(msg.Context())
					return nil, errors.Join(write(msg), r.outbox.Publish("invoices", produced...), errFailed) // written, then undone
				case "e-2":
					produced[0].Metadata[event.IDKey] = "\x00" // refused by the outbox
				}
				return produced, write(msg)
			})
			results := allAtOnce(t, handle, numbered(4)...)
			require.NoError(t, results["e-0"])
			require.ErrorIs(t, results["e-1"], errFailed)
			require.Error(t, results["e-2"])
			require.NoError(t, results["e-3"])
			var causes []string
			for _, row := range r.published() {
				causes = append(causes, row.metadata[event.CausationIDKey])
			}
			require.ElementsMatch(t, []string{"e-0", "e-3"}, causes)
			require.Equal(testkit.Promise(t), 2, r.effects())
			require.Equal(t, 2, r.rows("done"))
			require.Equal(t, 1, r.count("select count(distinct xid) from millrace.outbox"), "in the transaction of the batch")
		})
	}
}

func TestALostAnswerToTheCommitOfABatchAcknowledgesNobody(t *testing.T) {
	t.Parallel()
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			p, dsn := newProxy(t, r.dsn)
			var calls, duplicates atomicCounter
			handle := middleware.Dedup{
				DB: testkit.Open(t, driver, dsn), Consumer: "projection", Batch: 4, BatchWait: time.Hour,
				OnDuplicate: func(*message.Message) { duplicates.add() },
			}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				if calls.add() == 4 {
					p.armed.Store(true)
				}
				return nil, write(msg)
			})
			for id, err := range allAtOnce(t, handle, numbered(4)...) {
				require.ErrorIs(t, err, inbox.ErrOutcomeUnknown, id)
				require.True(t, inbox.IsInfrastructure(err))
			}
			require.EqualValues(t, 1, p.cut.Load())
			for _, err := range allAtOnce(t, handle, numbered(4)...) {
				require.NoError(t, err)
			}
			require.Equal(t, 4, duplicates.get())
			require.Equal(t, 4, calls.get())
			require.Equal(testkit.Promise(t), 4, r.effects())
		})
	}
}

func TestThePoisonOfABatchIsRetriedAndDeadAndTheOthersActOnce(t *testing.T) {
	t.Parallel()
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			const events = 30
			var poisonCalls, applied, fallbacks atomicCounter
			chain := r.chain()
			chain[len(chain)-1] = middleware.Dedup{
				DB: testkit.Open(t, driver, r.dsn), Consumer: "projection", Outbox: r.outbox, Batch: 10,
				OnApplied:  func(*message.Message) { applied.add() },
				OnFallback: func(public.Event, error) { fallbacks.add() },
			}.Middleware
			chain[1] = middleware.DeadLetter{DB: r.db, Consumer: "projection", Publisher: r.outbox}.Middleware
			handle := message.HandlerFunc(func(msg *message.Message) ([]*message.Message, error) {
				if err := write(msg); err != nil {
					return nil, err
				}
				if msg.Metadata[event.IDKey] == "e-7" {
					poisonCalls.add()
					panic("poison")
				}
				return nil, nil
			})
			for i := range chain {
				handle = chain[len(chain)-1-i](handle)
			}
			messages := numbered(events)
			for i, msg := range messages {
				msg.SetContext(event.ContextWithDelivery(t.Context(), event.Delivery{Topic: "orders", Offset: int64(i), Key: []byte(msg.UUID)}))
			}
			for id, err := range allAtOnce(t, handle, messages...) {
				require.NoError(t, err, id)
			}
			require.Equal(t, 4, poisonCalls.get())
			require.Zero(t, fallbacks.get())
			require.Equal(t, events-1, applied.get())
			require.Equal(testkit.Promise(t), events-1, r.effects())
			require.Equal(t, events-1, r.rows("done"))
			dead := r.dead()
			require.Len(t, dead, 1)
			require.Equal(t, inbox.ClassPanic, dead[0].ErrorClass)
			require.Less(t, r.count("select count(distinct xid) from millrace.inbox where state = 'done'"), events/2)
		})
	}
}

func TestABatchOfImpossibleSizeGivesNoEventUp(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, dedup := range []middleware.Dedup{{Batch: inbox.MaxBatchSize + 1}, {Batch: -1}, {Batch: 2, BatchWait: -1}} {
		dedup.DB, dedup.Consumer = r.db, "projection"
		require.Error(t, dedup.Validate())
		_, err := dedup.Middleware(nil)(event.New("order.paid", nil))
		require.True(t, inbox.IsInfrastructure(err))
	}
}

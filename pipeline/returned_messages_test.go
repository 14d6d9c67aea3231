package pipeline_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// returnedID is the id that release 0.14.0 gives the first message that the consumer "billing" returns for the event "a".
const returnedID = "ad703064-1c03-5b8d-aa3c-6bfff7f2b653"

func returnSecret(*message.Message) ([]*message.Message, error) {
	return []*message.Message{message.NewMessage("invoice", []byte("secret"))}, nil
}

// returning starts a handler with that publisher and middleware, which returns a message for each event, and counts its runs.
func (m *team) returning(publisher message.Publisher, chain ...message.HandlerMiddleware) (runs *atomic.Int32) {
	runs = new(atomic.Int32)
	subscriber, err := m.p.Subscriber(m.name)
	require.NoError(m.t, err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddHandler("bill", m.topic, subscriber, "invoices", publisher, func(msg *message.Message) ([]*message.Message, error) {
		runs.Add(1)
		return returnSecret(msg)
	}).AddMiddleware(chain...)
	testkit.Run(m.t, router)
	return runs
}

// invoices lists the id, UUID, key and payload of each returned message in the outbox.
func (m *team) invoices() []string {
	return testkit.Column[string](m.t, m.db, `select concat_ws(' ', event_id, metadata ->> $1::text, partition_key, encode(payload, 'escape'))
		from millrace.outbox where topic = 'invoices'`, event.UUIDKey)
}

func encrypting(next message.Publisher) message.Publisher {
	return replacing{next, func(msg *message.Message) *message.Message {
		msg = msg.CopyWithContext()
		msg.Payload = []byte("encrypted")
		return msg
	}}
}

func TestReturnedMessagesPassThePublisherOfReturnThrough(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		publisher func(*pipeline.Pipeline) message.Publisher
		want      string
	}{
		"Publisher":   {(*pipeline.Pipeline).Publisher, "ann secret"},
		"Outbox":      {func(p *pipeline.Pipeline) message.Publisher { return p.Outbox() }, "ann secret"},
		"a decorator": {func(p *pipeline.Pipeline) message.Publisher { return encrypting(p.Publisher()) }, "ann encrypted"},
		"keys":        {func(p *pipeline.Pipeline) message.Publisher { return outbox.WithKeys(p.Publisher(), oneKey) }, "key secret"},
		"keys around Outbox": {func(p *pipeline.Pipeline) message.Publisher {
			return outbox.WithKeys(outbox.WithEventIDs(p.Outbox()), oneKey)
		}, "key secret"},
		"a forwarder": {func(p *pipeline.Pipeline) message.Publisher {
			return forwarder.NewPublisher(p.Publisher(), forwarder.PublisherConfig{})
		}, "ann secret"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeam(t)
			publisher := c.publisher(m.p)
			m.returning(publisher, m.p.Middleware, middleware.ReturnThrough(publisher))
			m.write("a")
			m.await(m.rows, "a done")
			require.Equal(testkit.Promise(t), []string{returnedID + " invoice " + c.want}, m.invoices())
			require.Empty(t, m.errors())
		})
	}
}

func TestTheInnermostReturnThroughCountsInEachWay(t *testing.T) {
	t.Parallel()
	type through = message.HandlerMiddleware
	for name, start := range map[string]func(m *team, outer, inner through){
		"in front of Middleware": func(m *team, outer, inner through) { m.returning(nil, outer, inner, m.p.Middleware) },
		"around Middleware":      func(m *team, outer, inner through) { m.returning(nil, outer, m.p.Middleware, inner) },
		"in front of Dedup": func(m *team, outer, inner through) {
			m.returning(nil, outer, inner, middleware.Dedup{DB: m.db, Outbox: m.p.Outbox()}.Middleware)
		},
		"behind Dedup": func(m *team, outer, inner through) {
			m.returning(nil, middleware.Dedup{DB: m.db}.Middleware, outer, inner)
		},
		"HandleWithEvents": func(m *team, outer, inner through) {
			p := idle(m.t, m.db, pipeline.Config{Broker: pipeline.Postgres})
			require.NoError(m.t, p.HandleWithEvents(m.name, m.topic, "invoices", returnSecret, outer, inner))
			testkit.Run(m.t, p)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newTeam(t)
			start(m, middleware.ReturnThrough(m.p.Publisher()), middleware.ReturnThrough(encrypting(m.p.Publisher())))
			m.write("a")
			m.await(m.rows, "a done")
			require.Equal(testkit.Promise(t), []string{returnedID + " invoice ann encrypted"}, m.invoices())
		})
	}
}

// failingOnce is a decorator that fails after it has passed on its first messages.
type failingOnce struct {
	message.Publisher
	failed atomic.Bool
}

func (p *failingOnce) Publish(topic string, messages ...*message.Message) error {
	if err := p.Publisher.Publish(topic, messages...); err != nil || p.failed.Swap(true) {
		return err
	}
	return errors.New("the key service is away")
}

func TestAFailureOfReturnThroughsPublisherRollsBackAndIsRetried(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	runs := m.returning(nil, m.p.Middleware, middleware.ReturnThrough(&failingOnce{Publisher: m.p.Publisher()}))
	m.write("a")
	m.await(m.rows, "a done")
	require.Len(testkit.Promise(t), m.invoices(), 1)
	require.EqualValues(t, 2, runs.Load())
}

func TestReturnedMessagesWithoutAFitPublisherWaitAfterOneRun(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		named  func(m *team, broker message.Publisher) message.Publisher
		advice string
		sent   int
	}{
		"no ReturnThrough": {advice: "add to this handler middleware.ReturnThrough(publisher)"},
		"a broker": {
			named: func(*team, message.Publisher) message.Publisher {
				return gochannel.NewGoChannel(gochannel.Config{}, nil)
			},
			advice: "gochannel.GoChannel would send them to a broker before the commit",
		},
		"a broker in a decorator": {
			named:  func(_ *team, broker message.Publisher) message.Publisher { return encrypting(broker) },
			advice: "has written none of them in the handler's transaction", sent: 1,
		},
		"a decorator that copies": {
			named: func(m *team, _ message.Publisher) message.Publisher {
				return replacing{m.p.Publisher(), (*message.Message).Copy}
			},
			advice: "CopyWithContext",
		},
		"a decorator that makes another message": {
			named: func(m *team, _ message.Publisher) message.Publisher {
				return replacing{m.p.Publisher(), func(*message.Message) *message.Message { return plain(context.Background(), "another") }}
			},
			advice: "NewMessageWithContext",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, broker := newTeamOn(t, testkit.Migrated(t), quickRetries()), &poisonTopic{}
			chain := []message.HandlerMiddleware{m.p.Middleware}
			if c.named != nil {
				chain = append(chain, middleware.ReturnThrough(c.named(m, broker)))
			}
			runs := m.returning(m.p.Publisher(), chain...)
			m.write("a")
			m.await(m.rows, "a parked")
			require.Empty(testkit.Promise(t), m.invoices())
			require.Contains(t, m.lastErrors(), c.advice)
			require.EqualValues(t, 1, runs.Load())
			require.EqualValues(t, c.sent, broker.Load())
		})
	}
}

func (m *team) lastErrors() string {
	return strings.Join(testkit.Column[string](m.t, m.db, "select last_error from millrace.inbox where state = 'parked'"), "\n")
}

package calls_test

import (
	"context"
	"database/sql"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/http"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/router"
)

func returning[R any](result R) handlers.Route {
	return handlers.Call(invoiced, "charge",
		func(context.Context, string, invoice) (R, error) { return result, nil },
		func(context.Context, *sql.Tx, invoice, R) error { return nil })
}

func (p *process) errors() (texts []string) {
	for _, line := range p.log.Captured()[watermill.ErrorLogLevel] {
		texts = append(texts, line.Msg+": "+line.Err.Error())
	}
	return texts
}

// money has no exported field, but comes back from JSON.
type money struct{ cents int64 }

func (m *money) MarshalJSONTo(e *jsontext.Encoder) error { return json.MarshalEncode(e, m.cents) }
func (m *money) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return json.UnmarshalDecode(d, &m.cents)
}

func TestRegistrationWarnsOrRefuses(t *testing.T) {
	t.Parallel()
	type hidden struct{ declined bool }
	type inner struct{ ID string }
	type formatted struct {
		At time.Time `json:",format:unix"`
	}
	type whole struct {
		inner
		At    time.Time
		Next  *whole
		Extra map[string]any
		Done  func() `json:"-"`
	}
	plain := invoiced.On(func(context.Context, *sql.Tx, invoice) error { return nil })
	db := testkit.Migrated(t)
	for _, c := range []struct {
		config        handlers.ConsumerConfig
		route         handlers.Route
		want, refusal string
	}{
		{route: returning(hidden{declined: true}), refusal: "the unexported field declined of calls_test.hidden"},
		{route: returning(struct{ All []*hidden }{}), refusal: "the unexported field declined"},
		{route: returning(&http.Response{}), refusal: "returns *http.Response, but JSON cannot keep the interface io.ReadCloser"},
		{route: returning(map[inner]int{}), refusal: "the keys of"},
		{route: returning(formatted{}), refusal: "the field At of calls_test.formatted, whose tag has the option format"},
		{route: returning(struct{ *inner }{}), refusal: "the unexported field inner"},
		{route: returning(map[float64]money{})},
		{route: returning(whole{ID: "1"})},
		{route: returning(timestamppb.Now())},
		{route: returning(struct{}{})},
		{route: returning(map[time.Time]map[uint8]int{})},
		{config: handlers.ConsumerConfig{Park: &middleware.Park{Policy: inbox.Block}}, route: returning(1), want: "turns parking off"},
		{config: handlers.ConsumerConfig{HandlerTimeout: 2 * time.Minute}, route: returning(1), want: "HandlerTimeout is 2m0s, but CloseTimeout is 30s"},
		{config: handlers.ConsumerConfig{HandlerTimeout: 2 * time.Minute, Park: &middleware.Park{}}, route: plain},
	} {
		p := &process{messages: make(chan *message.Message), log: watermill.NewCaptureLogger()}
		r, err := router.New(db, router.Config{
			ConsumeOnly: true, SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return p, nil },
		}, p.log)
		require.NoError(t, err)
		if err := r.Consume("billing", c.config, c.route); c.refusal == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, c.refusal)
		}
		if c.want == "" {
			assert.Empty(t, p.errors())
		} else if assert.Len(t, p.errors(), 1, c.want) {
			assert.Contains(t, p.errors()[0], c.want)
		}
		require.NoError(t, r.Close())
	}
}

func TestAnyResultIsFineWithoutThen(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	call := func(context.Context, string, invoice) (*http.Response, error) {
		return &http.Response{Request: &http.Request{}}, nil
	}
	p := s.start(handlers.ConsumerConfig{}, handlers.Call(invoiced, "charge", call, nil))
	acked(t, p.deliver("a1", "ann"))
	assert.Equal(t, 1, s.count("millrace.inbox where state = 'done'"))
	assert.Empty(t, p.errors())
}

func TestShutdownNacksTheOriginalOfACopy(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	copies := func(next message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) { return next(msg.Copy()) }
	}
	s.prepare = func(r *router.Router) { r.Router().AddMiddleware(copies) }
	config, arrived := arrivals()
	config.RateLimit = handlers.RateLimit{Events: 1, Per: time.Hour}
	p := s.start(config, (&provider{}).route())
	acked(t, p.deliver("a1", "ann"))
	unanswered := []*message.Message{p.deliver("b1", "bob"), p.deliver("c1", "cy")}
	for range 4 { // a1 has had two transactions
		testkit.Receive(t, arrived)
	}
	p.stop()
	for _, msg := range unanswered {
		testkit.Await(t, msg.Nacked(), time.Minute, "no nack")
	}
	explained := 0
	for _, line := range p.log.Captured()[watermill.ErrorLogLevel] {
		if line.Msg == "Middleware passes on a copy of each message" {
			explained++
		}
	}
	assert.Equal(t, 1, explained)
}

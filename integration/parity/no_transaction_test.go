//go:build gate

package parity_test

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// TestParityWithoutTransaction runs a consumer with NoTransaction and Park, whose handler commits a transaction of its own.
func TestParityWithoutTransaction(t *testing.T) {
	var scenarios []scenario
	for _, s := range slices.Concat(outcomes, laterRounds, retriesAfter, interruptions, identities) {
		if !slices.Contains(needTransactionOrRoutes, s.name) && len(s.outer) == 0 {
			scenarios = append(scenarios, s.withoutTransaction())
		}
	}
	compare(t, []way{noTx}, newKafkaTopic, scenarios)
}

// needTransactionOrRoutes are the scenarios that this way cannot play. Those that choose an id in the router's middleware are left out
// too, because the consumer has identified the event before the router gets it.
var needTransactionOrRoutes = []string{
	"handler-commits", "success-of-many-keys", "outage", "panic", "unknown-type", "no-type", "newer-version",
}

// differWithoutTransaction replaces all lines of the scenarios that end differently.
var differWithoutTransaction = map[string][]line{
	// Only a certain duplicate is dropped, so the second event gets a spare id.
	"mismatch": {
		see("calls", "a; b"),
		see("effects", "a; b"),
		see("inbox", "a done attempts=1, derived:SPARE done attempts=1"),
		see("committed", "2"),
		see("hooks a", "applied"),
		see("hooks b", "applied"),
		see("spans a", "deliver applied; attempt"),
		see("spans b", "deliver applied; attempt"),
	},
	"id-too-long": {
		see("calls", "a"),
		see("effects", "a"),
		see("inbox", "derived(record 1) done attempts=1"),
		see("committed", "1"),
		see("hooks a", "applied"),
		see("spans a", "deliver applied; attempt"),
	},
	// A nack is the only way in which this handler can fail, so it counts as an attempt.
	"nack": {
		see("calls", "a"),
		see("inbox", "a dead attempts=1 deaths=1 transient"),
		see("outbox", "dlq:nack:a:1 transient attempts=1"),
		see("committed", "1"),
		see("hooks a", "dead transient"),
	},
	// The handler's errors are never about the inbox's database.
	"outage-of-another-service": {
		see("calls", "a; a"),
		see("inbox", "a dead attempts=2 deaths=1 transient"),
		see("outbox", "dlq:outage-of-another-service:a:1 transient attempts=2"),
		see("committed", "1"),
		see("hooks a", "retried transient; dead transient"),
		see("spans a", "deliver dead transient; attempt transient; attempt transient"),
	},
}

// withoutTransaction leaves out two things:
//   - What the router's middleware sees. That is each attempt here, and each delivery in the other ways.
//   - The outcome of a successful attempt. For a new event, it is known only after that attempt, when the row is stored.
func (s scenario) withoutTransaction() scenario {
	lines, differs := differWithoutTransaction[s.name]
	if !differs {
		lines = s.want
	}
	s.want, s.ignored = nil, []string{"outer"}
	for _, l := range lines {
		if !strings.HasPrefix(l.what, "outer") {
			s.want = append(s.want, see(l.what, strings.ReplaceAll(l.of(noTx), "attempt applied", "attempt")))
		}
	}
	return s
}

func (r *run) withoutTransaction() testkit.Component {
	r.names = append(r.names, "attempt applied", "attempt", header.SpareID("a", r.topic, record("b").Value), "derived:SPARE")
	p := r.newPipeline(r.sharedConfig())
	events, err := p.SubscriberWith(r.name, handlers.ConsumerConfig{NoTransaction: true, Park: &r.park, DebeziumRouter: r.debezium, Types: r.types})
	require.NoError(r.t, err)
	rt := r.ownRouter()
	rt.AddMiddleware(p.Middleware)
	rt.AddConsumerHandler(r.name+"-handler", r.topic, events, r.handleInOwnTransaction)
	testkit.Run(r.t, p)
	return closing{rt, p.Close}
}

func (r *run) handleInOwnTransaction(msg *message.Message) error {
	var e thing
	if err := json.Unmarshal(msg.Payload, &e); err != nil {
		return event.Permanent(err)
	}
	tx, err := r.admin.BeginTx(r.t.Context(), nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // it fails after the commit
	switch err := r.handleOne(msg.Context(), tx, e); {
	case errors.Is(err, errNack):
		msg.Nack()
		return nil
	case err != nil:
		return err
	}
	return tx.Commit()
}

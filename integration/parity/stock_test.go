//go:build gate

package parity_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// TestParityOnWatermillKafka runs a chain that keeps watermill-kafka's subscriber, and Watermill's PoisonQueue and Retry. It must
// have the effects, follow-ups and commits of the other chains. Their dead letters are its poison messages.
func TestParityOnWatermillKafka(t *testing.T) {
	var scenarios []scenario
	for _, s := range slices.Concat(outcomes, interruptions, identities, followUps) {
		if !slices.Contains(notOnStock, s.name) {
			scenarios = append(scenarios, s.onStock())
		}
	}
	compare(t, []way{stock}, newKafkaTopic, scenarios)
}

// notOnStock needs DeadLetter's crash notes, or a subscriber that announces its stop. All later rounds need DeadLetter too.
var notOnStock = []string{"crash-note-after-a-start", "suspect-runs-alone", "dead-after-crashes", "shutdown-lets-the-handler-finish"}

// onStock leaves out the observations of Millrace's Retry, DeadLetter and Trace. Watermill's Retry also repeats a permanent error,
// and tells the inbox no count.
func (s scenario) onStock() scenario {
	ignored := []string{"calls", "inbox", "hooks", "spans", "outer"}
	var want []line
	var poisoned []string
	for _, l := range s.want {
		kind, name, _ := strings.Cut(l.what, " ")
		switch {
		case kind == "hooks" && strings.Contains(l.of(stock), "dead"):
			poisoned = append(poisoned, name)
		case !slices.Contains(ignored, kind) && !strings.HasPrefix(l.of(stock), "dlq:"):
			want = append(want, see(l.what, strings.ReplaceAll(l.of(stock), " trace=delivery", "")))
		}
	}
	s.want, s.ignored = append(want, see("poison", strings.Join(poisoned, "; "))), ignored
	return s
}

// onWatermillKafka builds that chain around the route of On.
func (r *run) onWatermillKafka() testkit.Component {
	rt := r.ownRouter()
	poison, err := wmiddleware.PoisonQueueWithFilter(poisonTopic{r}, "poison", func(err error) bool { return !inbox.IsInfrastructure(err) })
	require.NoError(r.t, err)
	retry, dedup := r.retries(), r.dedup("")
	dedup.HandlerTimeout = r.timeout
	rt.AddMiddleware(
		middleware.IDFromUUID,
		poison,
		middleware.Drain,
		wmiddleware.Retry{MaxRetries: max(retry.MaxRetries, 0), InitialInterval: retry.InitialInterval, MaxInterval: retry.MaxInterval}.Middleware,
		r.watchStockAttempts,
		wmiddleware.Recoverer,
		dedup.Middleware,
	)
	rt.AddMiddleware(r.innerMiddleware()...)

	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Interval, config.Consumer.MaxWaitTime = pollInterval, 100*time.Millisecond
	records, err := wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: testkit.Kafka(r.t), Unmarshaler: wkafka.DefaultMarshaler{}, ConsumerGroup: r.group, OverwriteSaramaConfig: config,
	}, nil)
	require.NoError(r.t, err)
	rt.AddConsumerHandler(r.name, r.topic, records, r.routed())
	return closing{rt, records.Close}
}

// watchStockAttempts makes the observations that some scenarios wait for.
func (r *run) watchStockAttempts(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		produced, err := h(msg)
		if inbox.IsInfrastructure(err) {
			r.retried(msg, inbox.ClassInfrastructure)
		} else if err != nil {
			r.seen.add("spans "+label(msg), "attempt transient")
		}
		return produced, err
	}
}

type poisonTopic struct{ r *run }

func (p poisonTopic) Publish(_ string, messages ...*message.Message) error {
	p.r.seen.add("poison", label(messages[0]))
	p.r.seen.settle()
	return nil
}

func (poisonTopic) Close() error { return nil }

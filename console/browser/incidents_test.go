//go:build full

package browser_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// The overview is opened once, and must follow each incident by itself.
func TestTheHeadlineFollowsEachIncident(t *testing.T) {
	broker := testkit.StartKafkaAs(t, service.KafkaConfig{})
	testkit.MakeTopic(t, broker.Brokers(), "orders", 3)
	s := openShop(t, broker.Brokers(), "orders", "billing")
	s.page.MustSetViewport(1280, 400, 1, false)
	s.open("/operator/")
	headline := func(scene, pattern string) {
		t.Helper()
		s.see(".verdict h2", pattern)
		t.Log(time.Now().Format(time.TimeOnly), s.page.MustEval("() => document.querySelector('.verdict').innerText"))
		s.photograph(*incidents, scene, "light")
	}
	write := func(events int) {
		s.exec(`insert into millrace.outbox (event_id, topic, partition_key, payload)
			select gen_random_uuid(), 'orders', n, '{"order": "1", "currency": "EUR"}' from generate_series(1, $1) n`, events)
	}
	headline("empty", "write the first event")

	shipping, err := pipeline.New(s.db, pipeline.Config{Brokers: broker.Brokers(), ConsumeOnly: true}, nil)
	require.NoError(t, err)
	pace := time.NewTicker(10 * time.Millisecond)
	defer pace.Stop()
	require.NoError(t, shipping.Handle("shipping", "orders", func(*message.Message) error { <-pace.C; return nil }))
	ended := make(chan error, 1)
	go func() { ended <- shipping.Run(context.Background()) }()
	t.Cleanup(func() { require.NoError(t, errors.Join(shipping.Close(), <-ended)) })
	write(100)
	s.await(200, "millrace.inbox")
	headline("healthy", "Nothing needs a person")

	testkit.Kill(t, broker.PID())
	write(4000)
	headline("dead-broker", `Kafka is unreachable for \d+ s; 4,000 events wait safely`)
	require.False(t, s.page.MustHas(".concerns"), "one cause is one line")

	testkit.RestartKafka(t, broker)
	headline("draining", `[Cc]atching up; .* about \d+ s left`)
	s.await(8200, "millrace.inbox")
	headline("recovered", "Nothing needs a person")

	s.bankDown.Store(true)
	write(200)
	s.await(200, "millrace.inbox where state = 'dead'")
	headline("bad-deploy", "Consumer billing is failing; 200 dead letters")
	s.press(".verdict .primary")
	s.confirm("a bad deploy")
	s.open("/operator/")
	s.see(".concerns .plain", "Consumer billing is paused")

	require.NoError(t, shipping.Close())
	write(300)
	headline("dead-consumer", "Consumer shipping is not running; 300 events wait")
}

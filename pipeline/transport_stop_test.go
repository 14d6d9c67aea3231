package pipeline_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// grudging is a subscriber whose Close hangs, as that of watermill-nats does after a failed Subscribe.
type grudging struct {
	message.Subscriber
	until <-chan struct{}
}

func (g grudging) Close() error {
	err := g.Subscriber.Close()
	<-g.until
	return errors.Join(err, errors.New("output wait group did not finish"))
}

func TestAnEarlierOutageDoesNotFailTheStop(t *testing.T) {
	t.Parallel()
	db, broker, log := testkit.Migrated(t), newSharedClient(), &testkit.Log{}
	transport := broker.transport()
	transport.Subscriber = func(consumer string) (message.Subscriber, error) {
		return grudging{clientPart{broker, consumer}, t.Context().Done()}, nil
	}
	broker.fail()
	p, err := pipeline.New(db, pipeline.Config{Transport: transport}, log)
	require.NoError(t, err)
	m := teamOf(t, db, p)
	require.NoError(t, p.Handle("billing", "orders", nothing))
	require.NoError(t, p.Handle("mail", "orders", nothing))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := started(ctx, t, p)
	broker.down.Store(false)
	m.await(m.readiness, "OK")
	stop()

	require.NoError(t, <-ended)
	m.await(broker.history, "close billing")
	m.await(broker.history, "close mail")
	require.Len(t, log.Texts("did not close cleanly"), 2)
}

func TestARelayOnATransportIsNotToldToSwitchToKafka(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, "select millrace.require_broker('postgres')")
	p, err := pipeline.New(db, pipeline.Config{Transport: newSharedClient().transport()}, nil)
	require.NoError(t, err)
	err = p.Run(t.Context())
	require.ErrorContains(t, err, "wrong broker")
	require.NotContains(t, strings.ToLower(err.Error()), "kafka")
}

func TestKafkaCountsAsUpAfterRunHasEnded(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	p, err := pipeline.New(db, pipeline.Config{Brokers: testkit.Kafka(t)}, nil)
	require.NoError(t, err)
	m := teamOf(t, db, p)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := started(ctx, t, p)
	stop()
	require.NoError(t, <-ended)
	m.await(m.metrics, "millrace_kafka_up 1")
	require.NoError(t, p.Close())
}

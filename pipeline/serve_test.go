package pipeline_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

type serveFunc = func(context.Context) error

// forEachStop tests Serve, and the sequence of Run and Close that users' programs have copied.
func forEachStop(t *testing.T, test func(*testing.T, func(context.Context, *pipeline.Pipeline, serveFunc) error)) {
	t.Run("Serve", func(t *testing.T) {
		t.Parallel()
		test(t, func(ctx context.Context, p *pipeline.Pipeline, serve serveFunc) error { return p.Serve(ctx, serve) })
	})
	t.Run("Run and Close", func(t *testing.T) {
		t.Parallel()
		test(t, func(ctx context.Context, p *pipeline.Pipeline, serve serveFunc) error {
			ctx, stop := context.WithCancel(ctx)
			ended := make(chan error, 1)
			go func() { ended <- p.Run(context.WithoutCancel(ctx)); stop() }()
			return errors.Join(serve(ctx), p.Close(), <-ended)
		})
	})
}

func openOnKafka(t *testing.T) *pipeline.Pipeline {
	t.Helper()
	_, dsn := testkit.MigratedDatabase(t)
	p, err := pipeline.Open(t.Context(), dsn, pipeline.Config{Brokers: testkit.Kafka(t)}, watermill.NopLogger{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	return p
}

func TestAnEventPublishedDuringTheStopIsSent(t *testing.T) {
	t.Parallel()
	forEachStop(t, func(t *testing.T, run func(context.Context, *pipeline.Pipeline, serveFunc) error) {
		p, topic := openOnKafka(t), testkit.Topic(t, 1)
		ctx, signal := context.WithCancel(t.Context())
		defer signal()
		require.NoError(t, run(ctx, p, func(ctx context.Context) error {
			testkit.Await(t, p.Running(), patience, "the pipeline does not start")
			signal()
			testkit.Await(t, ctx.Done(), patience, "the signal does not reach the service")
			return p.Publisher().Publish(topic, plain(ctx, "the last request"))
		}))
		require.Len(t, testkit.ReadTopic(t, topic), 1)
		require.ErrorContains(t, p.DB().PingContext(t.Context()), "closed")
	})
}

func TestAFailingPipelineStopsTheServiceAndBothErrorsAreReturned(t *testing.T) {
	t.Parallel()
	forEachStop(t, func(t *testing.T, run func(context.Context, *pipeline.Pipeline, serveFunc) error) {
		s, own := newSenderOn(t, testkit.DB(t), pipeline.Config{}), errors.New("a request was cut off")
		err := run(t.Context(), s.Pipeline, func(ctx context.Context) error {
			testkit.Await(t, ctx.Done(), patience, "the failure does not reach the service")
			return own
		})
		require.ErrorIs(t, err, outbox.ErrNotMigrated)
		require.ErrorIs(t, err, own)
	})
}

func TestServeSendsAndClosesAfterAPanic(t *testing.T) {
	t.Parallel()
	p, topic := openOnKafka(t), testkit.Topic(t, 1)
	require.PanicsWithValue(t, "a bug", func() {
		require.NoError(t, p.Serve(t.Context(), func(ctx context.Context) error {
			testkit.Await(t, p.Running(), patience, "the pipeline does not start")
			require.NoError(t, p.Publisher().Publish(topic, plain(ctx, "before the panic")))
			panic("a bug")
		}))
	})
	require.Len(t, testkit.ReadTopic(t, topic), 1)
	require.ErrorContains(t, p.DB().PingContext(t.Context()), "closed")
}

func TestServeLogsTheErrorThatAPanicWouldHide(t *testing.T) {
	t.Parallel()
	s := newSenderOn(t, testkit.DB(t), pipeline.Config{})
	require.Panics(t, func() {
		require.NoError(t, s.Serve(t.Context(), func(ctx context.Context) error {
			testkit.Await(t, ctx.Done(), patience, "the failure does not reach the service")
			panic("a bug")
		}))
	})
	logged := map[string]error{}
	for _, line := range s.log.Captured()[watermill.ErrorLogLevel] {
		logged[line.Msg] = line.Err
	}
	require.ErrorIs(t, logged["The pipeline has ended with an error during a panic"], outbox.ErrNotMigrated)
}

func TestServeReturnsOnlyTheErrorOfAServiceThatCannotStart(t *testing.T) {
	t.Parallel()
	p := openOnKafka(t)
	require.EqualError(t, p.Serve(t.Context(), func(context.Context) error { return errors.New("port in use") }), "port in use")
	require.ErrorIs(t, p.Serve(t.Context(), nil), pipeline.ErrClosed, "a second call")
}

func TestServeSendsTheEventsOfAJobThatReturnsAtOnce(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	s.publish("orders", plain(t.Context(), "a"))
	require.NoError(t, s.Serve(t.Context(), func(context.Context) error { return nil }))
	require.Equal(t, 1, testkit.Scan[int](t, s.db, "select count(*) from millrace.outbox_log"))
}

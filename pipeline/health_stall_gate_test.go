//go:build gate

package pipeline_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

func waitsForItsContext(msg *message.Message) error {
	<-msg.Context().Done()
	return msg.Context().Err()
}

func TestHealthTellsOfATimeoutThatEndsEveryDelivery(t *testing.T) {
	t.Parallel()
	timeout := wmiddleware.Timeout(2 * time.Second)
	withMiddleware, own := newTeam(t), newTeam(t)
	withMiddleware.run(waitsForItsContext, timeout, withMiddleware.p.Middleware)
	own.run(waitsForItsContext, timeout, middleware.DeadLetter{DB: own.db}.Middleware, middleware.Dedup{DB: own.db}.Middleware)
	withMiddleware.write("a")
	own.write("a")
	require.Eventually(t, func() bool {
		stands := func(m *team) bool {
			err := m.p.Health(t.Context())
			return err != nil && strings.Contains(err.Error(), "has stood")
		}
		first, second := stands(withMiddleware), stands(own)
		return first && second
	}, 2*time.Minute, time.Second)
	require.Contains(t, withMiddleware.errors(), "move Timeout after Middleware")
}

func TestHealthPassesWhileAttemptsThatTimeOutCount(t *testing.T) {
	t.Parallel()
	m := newTeam(t)
	m.run(waitsForItsContext, middleware.DeadLetter{DB: m.db}.Middleware, middleware.Retry{}.Middleware,
		middleware.Timeout(5*time.Second), middleware.Dedup{DB: m.db}.Middleware)
	m.write("a")
	require.Eventually(t, func() bool {
		if err := m.p.Health(t.Context()); err != nil && strings.Contains(err.Error(), "has stood") {
			t.Error(err)
		}
		return m.rows() == "a dead"
	}, 2*time.Minute, time.Second)
}

func TestHealthTellsOfAHookThatHangs(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	defer close(release)
	m := hookedTeam(t, false, func(string, *message.Message) { <-release })
	m.write("works")
	m.awaitHealth(pipeline.ErrHandlerHangs.Error(), 2*time.Minute)
}

// awaitHealth waits until Health has an error with this text, or until it passes if the text is empty.
func (m *team) awaitHealth(text string, limit time.Duration) {
	m.t.Helper()
	require.EventuallyWithT(m.t, func(c *assert.CollectT) {
		if err := m.p.Health(m.t.Context()); text == "" {
			assert.NoError(c, err)
		} else {
			assert.ErrorContains(c, err, text)
		}
	}, limit, 100*time.Millisecond)
}

func TestHealthTellsOfEventsThatCountAsSentAfterATruncate(t *testing.T) {
	t.Parallel()
	for tables, lost := range map[string]bool{
		"millrace.outbox restart identity": true,
		"millrace.outbox":                  false,
		"millrace.outbox, millrace.outbox_receipt_batch restart identity": false,
	} {
		t.Run(tables, func(t *testing.T) {
			t.Parallel()
			m := newTeam(t)
			m.run(nothing, m.p.Middleware)
			m.write("a", "b")
			m.await(m.rows, "a done, b done")
			m.awaitTrue("select count(*) = 2 from millrace.outbox_receipt")
			testkit.Exec(t, m.db, "truncate "+tables)
			if !lost {
				m.awaitHealth("", patience)
				m.write("c")
				m.await(m.rows, "c done")
				m.awaitHealth("", patience)
				require.NotContains(t, m.errors(), "count as sent")
				return
			}
			m.awaitHealth("count as sent", patience)
			m.write("c", "d", "e") // the sequence passes the old receipts
			m.awaitHealth("count as sent", patience)
			require.Contains(t, m.errors(), "count as sent")
			require.Equal(t, http.StatusOK, m.get("/readyz").Code)
			testkit.Exec(t, m.db, "delete from millrace.outbox_receipt_batch where sent_at < (select min(created_at) from millrace.outbox)")
			m.awaitHealth("", patience)
		})
	}
}

func TestHealthTellsOfAKafkaConsumerWhoseEventsPostgreSQLCarries(t *testing.T) {
	t.Parallel()
	alone := newTeam(t)
	alone.topic = testkit.Topic(t, 1)
	alone.run(nothing, alone.p.Middleware)
	alone.write("a")
	alone.await(alone.rows, "a done")
	for topic, fault := range map[string]string{alone.topic: "PostgreSQL is the broker", testkit.Topic(t, 1): ""} {
		m := &team{t: t, log: watermill.NewCaptureLogger()}
		var err error
		m.p, err = pipeline.New(alone.db, pipeline.Config{Brokers: testkit.Kafka(t), ConsumeOnly: true}, m.log)
		require.NoError(t, err)
		require.NoError(t, m.p.Handle(topic, topic, nothing))
		m.endpoints, err = m.p.Endpoints(nil)
		require.NoError(t, err)
		testkit.Run(t, m.p)
		if fault == "" {
			m.awaitHealth("", patience)
			require.NotContains(t, m.errors(), "is the broker")
		} else {
			m.await(m.errors, fault) // without a call of Health
			m.awaitHealth(fault, patience)
		}
		require.Equal(t, http.StatusOK, m.get("/readyz").Code)
	}
}

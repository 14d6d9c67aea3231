//go:build gate

package guides

import (
	"context"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

func TestServeBillsAndSendsTheEventOfARequestThatOutlastsTheSignal(t *testing.T) {
	t.Setenv("MILLRACE_DEVELOP", "1") // the relay creates the topics
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, tables)
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	require.NoError(t, Checkout(ctx, db, publisher, "4711", []byte(`{"Order": "4711", "Cents": 500}`)))
	brokers, ended := testkit.StartKafka(t).Brokers(), make(chan error, 1) // on the shared broker, other packages use the topic "orders"
	address := make(chan net.Addr, 1)
	newServer := func(p Millrace) *http.Server {
		return &http.Server{
			Addr:        "127.0.0.1:0",
			BaseContext: func(l net.Listener) context.Context { address <- l.Addr(); return t.Context() },
			Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				stop()
				testkit.Never(t, p.(*pipeline.Pipeline).Router().IsClosed, time.Second, 20*time.Millisecond, "the pipeline has not waited")
				assert.NoError(t, Checkout(r.Context(), p.DB(), p.Publisher(), "4712", []byte("{}")))
			}),
		}
	}
	go func() { ended <- Serve(ctx, dsn, brokers, newServer, http.NewServeMux()) }()

	assert.EventuallyWithT(t, func(t *assert.CollectT) {
		var cents int
		require.NoError(t, db.QueryRowContext(ctx, "select cents from invoice").Scan(&cents))
		require.Equal(t, 500, cents)
	}, time.Minute, 20*time.Millisecond)
	answer, err := http.Post("http://"+testkit.Receive(t, address).String(), "", nil)
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	require.NoError(t, testkit.Receive(t, ended))
	require.Len(t, testkit.ReadTopicOn(t, brokers, "orders"), 2)
}

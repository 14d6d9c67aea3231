//go:build gate

package guides

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestServeBillsAndStopsWithItsContext(t *testing.T) {
	t.Setenv("MILLRACE_DEVELOP", "1") // the relay creates the topics
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, tables)
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	require.NoError(t, Checkout(ctx, db, publisher, "4711", []byte(`{"Order": "4711", "Cents": 500}`)))
	brokers, ended := testkit.StartKafka(t).Brokers(), make(chan error, 1) // on the shared broker, other packages use the topic "orders"
	go func() { ended <- Serve(ctx, dsn, brokers, http.NewServeMux()) }()

	assert.EventuallyWithT(t, func(t *assert.CollectT) {
		var cents int
		require.NoError(t, db.QueryRowContext(ctx, "select cents from invoice").Scan(&cents))
		require.Equal(t, 500, cents)
	}, time.Minute, 20*time.Millisecond)
	stop()
	require.NoError(t, testkit.Receive(t, ended))
}

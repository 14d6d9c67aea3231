package forwarder

import (
	"context"
	"database/sql"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

// followTime is how long wrappedKafka uses one reading of the row. Other relays take as long to notice a change.
const followTime = 3 * time.Second

// wrappedKafka lets a kafka.Publisher inside a user's wrapper follow the outbox's partitioners. It stores nothing and compares no
// clusters, because a wrapper can have several publishers. It is safe for concurrent use.
type wrappedKafka struct {
	db     *sql.DB
	schema string

	mu   sync.Mutex
	row  destination.Row
	read time.Time
	seen map[string]bool // topics
}

// follow returns a context that carries the outbox's partitioners. After an error, it returns ctx. It also reads before a topic's first
// event, because another relay may just have stored an exception for the topic.
func (w *wrappedKafka) follow(ctx context.Context, topic string) (context.Context, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.seen[topic] || time.Since(w.read) > followTime {
		limited, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
		defer cancel()
		row, err := destination.Read(limited, w.db, w.schema)
		if err != nil {
			return ctx, err
		}
		w.row, w.read, w.seen[topic] = row, time.Now(), true
	}
	return transport.WithPartitioners(ctx, w.row.Partitioners()), nil
}

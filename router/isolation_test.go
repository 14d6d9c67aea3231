package router_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

func TestAStricterDefaultIsLoggedOnceUnlessTheLevelIsChosen(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	for chosen, want := range map[inbox.Isolation]struct {
		level string
		lines int
	}{"": {"read committed", 1}, inbox.ReadCommitted: {"read committed", 0}, inbox.DatabaseDefault: {"serializable", 0}} {
		source, log := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil), watermill.NewCaptureLogger()
		r, err := router.New(testkit.Open(t, "pgx", dsn+"&default_transaction_isolation=serializable"), router.Config{
			ConsumeOnly: true, Isolation: chosen,
			SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return source, nil },
		}, log)
		require.NoError(t, err)
		levels := make(chan string, 1)
		require.NoError(t, r.Handle("books", "deposits", func(msg *message.Message) error {
			var level string
			tx, _ := event.TxFromContext(msg.Context())
			err := tx.QueryRow("show transaction_isolation").Scan(&level)
			levels <- level
			return err
		}))
		var running errgroup.Group
		running.Go(func() error { return r.Run(t.Context()) })
		lines := func() int {
			return len(slices.DeleteFunc(slices.Clone(log.Captured()[watermill.ErrorLogLevel]), func(line watermill.CapturedMessage) bool {
				return !strings.Contains(line.Msg, "isolation")
			}))
		}
		require.Eventually(t, func() bool { return lines() == want.lines }, time.Minute, 5*time.Millisecond, "before any event")
		require.NoError(t, source.Publish("deposits", event.New("deposited", nil)))
		require.Equal(t, want.level, testkit.Receive(t, levels))
		require.NoError(t, r.Close())
		require.NoError(t, running.Wait())
		require.Equal(t, want.lines, lines())
	}
}

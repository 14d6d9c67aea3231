package pgxtx_test

import (
	"context"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

// deadlock runs two transactions that publish for two aggregates in opposite orders. Each has its first lock before the other continues.
func (s *shop) deadlock(run call) error {
	changed := handlers.Event[string]{Topic: "stock", Type: "changed", Aggregate: "product", AggregateID: func(id string) string { return id }}
	var locked sync.WaitGroup
	var requests errgroup.Group
	locked.Add(2)
	for i := range 2 {
		meet := sync.OnceFunc(func() { locked.Done(); locked.Wait() })
		requests.Go(func() error {
			return run(s.t.Context(), func(ctx context.Context) error {
				err := changed.Publish(ctx, s.publisher, strconv.Itoa(i))
				if meet(); err != nil {
					return err
				}
				if err := event.QueueInsert(ctx, addEntry, strconv.Itoa(i)); err != nil {
					return err
				}
				return changed.Publish(ctx, s.publisher, strconv.Itoa(1-i))
			})
		})
	}
	return requests.Wait()
}

func TestATransactionRunsAgainAfterADeadlock(t *testing.T) {
	t.Parallel()
	for name, with := range map[string]func(s *shop, attempts int, log *testkit.Log) call{
		"JoinTx": func(s *shop, attempts int, log *testkit.Log) call {
			return viaSQL(s.admin, outbox.TxConfig{MaxAttempts: attempts, Logger: log}.JoinTx)
		},
		"Join": func(s *shop, attempts int, log *testkit.Log) call {
			return viaPGX(s.pool, pgxtx.TxConfig{MaxAttempts: attempts, Logger: log}.Join)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, log := newRoomyShop(t), &testkit.Log{}
			require.NoError(t, s.deadlock(with(s, 0, log)))
			require.ElementsMatch(testkit.Promise(t), []string{"0", "1"}, s.entries())
			require.Equal(testkit.Promise(t), []string{"0:1", "0:2", "1:1", "1:2"},
				testkit.Column[string](t, s.admin, "select aggregate_id || ':' || aggregate_version from millrace.outbox order by 1"))
			require.NotEmpty(t, log.Errors("runs again after a deadlock.*Publish locks"))

			log = &testkit.Log{}
			require.Equal(t, postgres.Deadlock, postgres.State(s.deadlock(with(s, 1, log))))
			require.Empty(t, log.Errors(""))
		})
	}
}

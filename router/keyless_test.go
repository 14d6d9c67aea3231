package router_test

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

// handFed is another library's subscriber, whose test decides how many events it delivers at once.
type handFed struct {
	messages chan *message.Message
	closing  sync.Once
}

func (s *handFed) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	context.AfterFunc(ctx, func() { s.closing.Do(func() { close(s.messages) }) })
	return s.messages, nil
}

func (*handFed) Close() error { return nil }

// deliver returns a channel that is closed at the event's ack.
func (s *handFed) deliver(n int) <-chan struct{} {
	msg := event.New("priced", []byte(strconv.Itoa(n)))
	s.messages <- msg
	return msg.Acked()
}

func TestEventsWithoutAKeyWaitForEachOtherUnlessTheirSubscriberDeliversSeveralAtOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		atOnce bool
		want   []int
	}{"one at a time": {false, []int{2, 1, 3}}, "two at once": {true, []int{2, 3, 1}}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, broker := testkit.Migrated(t), &handFed{messages: make(chan *message.Message)}
			testkit.Exec(t, db, "create table price (at serial, n int)")
			r, err := router.New(db, router.Config{
				ConsumeOnly: true, ReplayInterval: 10 * time.Millisecond,
				SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return broker, nil },
			}, nil)
			require.NoError(t, err)
			var mended atomic.Bool
			tried, secondIsDone := make(chan struct{}), make(chan struct{})
			try := sync.OnceFunc(func() { close(tried) })
			require.NoError(t, r.Handle("list", "prices", handlers.JSON(func(ctx context.Context, tx *sql.Tx, n int) error {
				if n == 1 && !mended.Load() {
					try()
					<-secondIsDone
					return errors.New("HTTP 503")
				}
				_, err := tx.ExecContext(ctx, "insert into price (n) values ($1)", n)
				return err
			})))
			testkit.Run(t, r)

			if !c.atOnce {
				<-broker.deliver(2)
			}
			first := broker.deliver(1)
			if <-tried; c.atOnce {
				<-broker.deliver(2)
			}
			close(secondIsDone)
			<-first
			<-broker.deliver(3)
			mended.Store(true)
			testkit.AwaitQuery(t, db, 3, time.Minute, 10*time.Millisecond, "select count(*) from price")
			require.Equal(testkit.Promise(t), c.want, testkit.Column[int](t, db, "select n from price order by at"))
		})
	}
}

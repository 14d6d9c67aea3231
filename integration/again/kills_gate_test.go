//go:build gate

package again_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
)

// Event n has the key n % keys, except that 0 stands for no key. Every third event needs a call.
const (
	keys     = 7
	hangsAt  = 900 // the event in whose second effect the consumer is killed
	stallsAt = 300 // the number of events after which the command is killed
)

// order is the argument of a child process.
type order struct {
	site
	Since, Until time.Time
}

func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != "consumer" && os.Args[1] != "command" {
		os.Exit(m.Run())
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	var o order
	err := json.Unmarshal([]byte(os.Args[2]), &o)
	switch {
	case err != nil:
	case os.Args[1] == "consumer":
		err = o.consume(ctx)
	default:
		_, err = o.refill(ctx, o.Since, o.Until, func(p ledger.Progress) {
			if p.Pass == reconciliation.PassRefill && p.Done >= stallsAt {
				<-ctx.Done()
			}
		})
	}
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func (s site) consume(ctx context.Context) error {
	p, err := s.open(ctx, watermill.NopLogger{})
	if err != nil {
		return err
	}
	invoiced := handlers.Event[int]{Topic: s.FollowUps, Type: "invoiced", Aggregate: "invoice", AggregateID: strconv.Itoa}
	handle := func(ctx context.Context, tx *sql.Tx, n int) error {
		if err := errors.Join(note(ctx, tx, n), invoiced.Publish(ctx, p.Outbox(), n)); err != nil {
			return err
		}
		if row, _ := inbox.ReplayedFromContext(ctx); row.Again && n == hangsAt {
			if _, err := p.DB().ExecContext(ctx, "insert into crash values (true)"); err == nil { // only the first process hangs
				select {}
			}
		}
		return nil
	}
	call := func(ctx context.Context, _ string, n int) (int, error) {
		_, err := p.DB().ExecContext(ctx, "insert into call values ($1)", n)
		return n, err
	}
	then := func(ctx context.Context, tx *sql.Tx, _, outcome int) error { return handle(ctx, tx, outcome) }
	err = p.Consume(s.Consumer, handlers.ConsumerConfig{},
		handlers.Event[int]{Topic: s.Topic, Type: "placed"}.On(handle), handlers.Call(handlers.Event[int]{Topic: s.Topic, Type: "charged"}, "charge", call, then))
	return errors.Join(err, p.Run(ctx), p.Close())
}

func (f *fixture) start(role string, since, until time.Time) *child.Process {
	f.t.Helper()
	argument, err := json.Marshal(order{f.site, since, until})
	require.NoError(f.t, err)
	command, err := child.Self(role, string(argument))
	require.NoError(f.t, err)
	p, err := child.Start(role, command)
	require.NoError(f.t, err)
	f.t.Cleanup(func() { _, err := p.Terminate(time.Minute); require.NoError(f.t, err) })
	return p
}

func (f *fixture) write(from, to int) {
	testkit.Exec(f.t, f.db, `insert into millrace.outbox (event_id, topic, event_type, partition_key, payload)
		select 'e' || n, $1, case n % 3 when 0 then 'charged' else 'placed' end, nullif(n % $4, 0), n::text::bytea
		  from generate_series($2::int, $3::int - 1) g(n) order by g.n`, f.Topic, from, to, keys)
}

// produce writes the same events as write, as a Watermill publisher in another service would.
func (f *fixture) produce(from, to int) {
	var records []*kgo.Record
	for n := from; n < to; n++ {
		r := &kgo.Record{Topic: f.Topic, Value: []byte(strconv.Itoa(n)), Headers: []kgo.RecordHeader{
			{Key: "_watermill_message_uuid", Value: []byte(watermill.NewUUID())}, {Key: "name", Value: []byte([]string{"charged", "placed", "placed"}[n%3])},
		}}
		if n%keys != 0 {
			r.Key = []byte(strconv.Itoa(n % keys))
		}
		records = append(records, r)
	}
	testkit.Produce(f.t, records...)
}

func TestExactlyTheSelectedEventsTakeEffectTwiceDespiteKills(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		partitions int
		send       func(f *fixture, from, to int)
	}{"PostgreSQL": {0, (*fixture).write}, "Kafka": {3, (*fixture).write}, "a foreign producer": {1, (*fixture).produce}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, c.partitions)
			consumer := f.start("consumer", time.Time{}, time.Time{})
			handle := func(from, to int) (afterwards time.Time) {
				c.send(f, from, to)
				f.awaitDone(to)
				return f.now()
			}
			since, until := handle(0, 500), handle(500, 1500)
			handle(1500, 2000)

			command := f.start("command", since, until)
			f.await("count(*) >= $1 from millrace.inbox where handled_before is not null", stallsAt)
			require.NoError(t, command.Kill())
			require.Less(t, f.count("millrace.inbox where handled_before is not null"), 1000)
			c.send(f, 2000, 2100)
			var both errgroup.Group
			for range 2 {
				both.Go(func() error {
					report, err := f.refill(t.Context(), since, until, nil)
					if report.Unavailable > 0 {
						return fmt.Errorf("%d events are unavailable", report.Unavailable)
					}
					return err
				})
			}
			c.send(f, 2100, 2200)
			require.NoError(t, both.Wait())
			f.await("exists (select from crash)")
			require.NoError(t, consumer.Kill())
			f.start("consumer", time.Time{}, time.Time{})
			handle(2200, 2300)

			report, err := f.refill(t.Context(), since, until, nil)
			require.NoError(t, err)
			require.Zero(t, report.Found)
			require.Empty(testkit.Promise(t), testkit.Column[int](t, f.db, `select n from generate_series(0, 2299) n
				left join (select n, count(*) from effect group by n) e using (n) where count is distinct from 1 + (n between 500 and 1499)::int`))
			require.Empty(testkit.Promise(t), testkit.Column[int](t, f.db, `select n from (
				select n, lag(n) over (partition by n % $1 order by max(seq)) from effect where n between 500 and 1499 group by n) e where n < lag`, keys))
			require.Equal(testkit.Promise(t), 667, f.count("call where n < 2000"))
			require.Equal(testkit.Promise(t), 2300, f.count("millrace.outbox where topic = $1", f.FollowUps))
			f.await("not exists (select from millrace.inbox_key)")
			f.requireBalance()
		})
	}
}

package handlers_test

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
)

const crashDSN = "MILLRACE_TEST_CRASH_DSN"

// charge is a handler that charges a card and fails or not afterwards.
func charge(x handlers.External, call func(ctx context.Context, key string) ([]byte, error), after func(outcome []byte) error) message.NoPublishHandlerFunc {
	return handlers.JSON(func(ctx context.Context, _ *sql.Tx, _ OrderPaid) error {
		outcome, err := x.Do(ctx, "charge", call)
		if err != nil {
			return err
		}
		return after(outcome)
	})
}

func effects(t *testing.T, db *sql.DB) string {
	return testkit.Scan[string](t, db, `select coalesce(string_agg(concat_ws(' ', consumer, event_id, step, state, convert_from(outcome, 'UTF8'),
		done_at is not null), ', ' order by event_id, step), '') from millrace.external_effect`)
}

func TestAHandlerThatRunsAgainFindsTheOutcomeAndCallsNoMore(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		calls, failed := 0, errors.New("failed")
		x := handlers.External{DB: db, Consumer: consumer}
		call := func(context.Context, string) ([]byte, error) {
			calls++
			return []byte("receipt 1"), nil
		}
		require.ErrorIs(t, deliver(db, charge(x, call, func([]byte) error { return failed }), paid("e-1", 1)), failed)
		require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox"), "what the handler did is rolled back")
		require.Equal(t, consumer+" e-1 charge done receipt 1 t", effects(t, db), "what it called is not")
		require.NoError(t, deliver(db, charge(x, call, func(outcome []byte) error {
			require.Equal(t, "receipt 1", string(outcome))
			return nil
		}), paid("e-1", 1)))
		require.Equal(t, 1, calls)
	})
}

func TestACallThatFailedIsMadeAgainUnderItsKey(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		away := errors.New("away")
		var keys []string
		x := handlers.External{DB: db, Consumer: consumer}
		for _, err := range []error{away, away, nil} {
			require.ErrorIs(t, deliver(db, charge(x, func(_ context.Context, key string) ([]byte, error) {
				require.Equal(t, consumer+" e-1 charge begun f", effects(t, db), "on record before the call")
				keys = append(keys, key)
				return nil, err
			}, func([]byte) error { return nil }), paid("e-1", 1)), err)
		}
		require.Len(t, keys, 3)
		require.Equal(t, []string{keys[0], keys[0], keys[0]}, keys)
		require.Equal(t, keys[0], testkit.Scan[string](t, db, "select idempotency_key from millrace.external_effect"))
	})
}

func TestAHandlerThatIsOutOfTimeBeforeACallHasMetNoOutage(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		ctx, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		_, err := handlers.External{DB: db, Consumer: consumer, EventID: "e-1"}.Do(ctx, "charge", nil)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, inbox.IsInfrastructure(err))
	})
}

func TestEveryConsumerEventAndStepHasAKeyOfItsOwn(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	keys := map[string]string{}
	for _, of := range [][3]string{{"a", "e-1", "charge"}, {"b", "e-1", "charge"}, {"a", "e-2", "charge"}, {"a", "e-1", "mail"}, {"ae", "-1", "charge"}, {"a", "e-1c", "harge"}} {
		_, err := handlers.External{DB: db, Consumer: of[0], EventID: of[1]}.Do(context.Background(), of[2], func(_ context.Context, key string) ([]byte, error) {
			require.Len(t, key, 36, "a UUID")
			require.Empty(t, keys[key])
			keys[key] = fmt.Sprint(of)
			return nil, nil
		})
		require.NoError(t, err)
	}
	require.Len(t, keys, 6)
}

func TestAnOutcomeThatIsNilIsNotEmpty(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		for step, outcome := range map[string][]byte{"nil": nil, "empty": {}, "bytes": {0, 0xff}} {
			for range 2 {
				x := handlers.External{DB: db, Consumer: consumer, EventID: "e-1"}
				got, err := x.Do(context.Background(), step, func(context.Context, string) ([]byte, error) { return outcome, nil })
				require.NoError(t, err)
				require.Equal(t, outcome, got)
			}
		}
	})
}

// crash is the process that is killed between the call and the record of its outcome.
func crash(dsn string) {
	db, err := sql.Open("pgx", dsn)
	if err != nil {
		panic(err)
	}
	err = deliver(db, charge(handlers.External{DB: db, Consumer: consumer}, func(_ context.Context, key string) ([]byte, error) {
		fmt.Println(key)
		select {}
	}, func([]byte) error { return nil }), paid("e-1", 1))
	panic(err)
}

func TestACrashAfterTheCallShowsAndTheKeyIsTheSame(t *testing.T) {
	testkit.AsInReadme(t)
	db, dsn := testkit.MigratedDatabase(t)
	process := exec.Command(os.Args[0])
	process.Env = append(os.Environ(), crashDSN+"="+dsn)
	process.Stderr = os.Stderr
	output, err := process.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, process.Start())
	key, err := bufio.NewReader(output).ReadString('\n')
	require.NoError(t, errors.Join(err, process.Process.Kill()))
	require.Error(t, process.Wait(), "killed")
	require.Equal(t, consumer+" e-1 charge begun f", effects(t, db))

	var again string
	require.NoError(t, deliver(db, charge(handlers.External{DB: db, Consumer: consumer}, func(_ context.Context, key string) ([]byte, error) {
		again = key
		return []byte("receipt 1"), nil
	}, func([]byte) error { return nil }), paid("e-1", 1)))
	require.Equal(t, key, again+"\n")
	require.Equal(t, consumer+" e-1 charge done receipt 1 t", effects(t, db))
}

func TestTwoDeliveriesAtTheSameTimeCallOnce(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		calls := make(chan string, 2)
		x := handlers.External{DB: db, Consumer: consumer}
		handler := charge(x, func(_ context.Context, key string) ([]byte, error) {
			calls <- key
			return []byte("receipt 1"), nil
		}, func([]byte) error { return nil })
		var both errgroup.Group
		for range 2 {
			both.Go(func() error { return deliver(db, handler, paid("e-1", 1)) })
		}
		require.NoError(t, both.Wait())
		require.Len(t, calls, 1)
	})
}

// A process freezes during the call and is presumed dead. It resumes after another process has made the call.
func TestTheOutcomeRecordedFirstIsEverybodys(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		x := handlers.External{DB: db, Consumer: consumer, EventID: "e-1"}
		outcome, err := x.Do(context.Background(), "charge", func(_ context.Context, late string) ([]byte, error) {
			_, err := x.Do(context.Background(), "charge", func(_ context.Context, key string) ([]byte, error) {
				require.Equal(t, late, key)
				return []byte("first"), nil
			})
			return []byte("second"), err
		})
		require.NoError(t, err)
		require.Equal(t, "first", string(outcome))
		require.Equal(t, consumer+" e-1 charge done first t", effects(t, db))
	})
}

func TestAShutdownDuringTheCallDoesNotLoseTheOutcome(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		ctx, shutdown := context.WithCancel(context.Background())
		x := handlers.External{DB: db, Consumer: consumer, EventID: "e-1"}
		outcome, err := x.Do(ctx, "charge", func(context.Context, string) ([]byte, error) {
			shutdown()
			return []byte("receipt 1"), nil
		})
		require.NoError(t, err)
		require.Equal(t, "receipt 1", string(outcome))
		require.Equal(t, consumer+" e-1 charge done receipt 1 t", effects(t, db))
	})
}

// replayed delivers the one dead letter there is to the chain again, after it was replayed.
func replayed(t *testing.T, db *sql.DB, chain message.HandlerFunc) {
	t.Helper()
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	id := testkit.Scan[string](t, db, "select event_id from millrace.inbox where state = 'dead'")
	require.NoError(t, store.Replay(context.Background(), consumer, id, inbox.By{Actor: "ann", Reason: "mended"}))
	replays, err := inbox.NewSubscriber(db, inbox.SubscriberConfig{Consumer: consumer, PollInterval: 10 * time.Millisecond}, nil)
	require.NoError(t, err)
	messages, err := replays.Subscribe(context.Background(), "orders")
	require.NoError(t, err)
	msg := <-messages
	_, err = chain(msg)
	require.NoError(t, err)
	msg.Ack()
	require.NoError(t, replays.Close())
	require.Equal(t, "done", testkit.Scan[string](t, db, "select state from millrace.inbox where event_id = $1", id))
}

// onOrders gives the message coordinates.
func onOrders(offset int64, msg *message.Message) *message.Message {
	msg.SetContext(event.ContextWithDelivery(context.Background(), event.Delivery{Topic: "orders", Offset: offset}))
	return msg
}

func TestAReplayOfADeadLetterFindsWhatItsFirstAttemptsDid(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	broken := true
	var outcomes []string
	calls := 0
	handler := charge(handlers.External{DB: db, Consumer: consumer}, func(context.Context, string) ([]byte, error) {
		calls++
		return []byte("receipt 1"), nil
	}, func(outcome []byte) error {
		if broken {
			return event.Permanent(errors.New("broken"))
		}
		outcomes = append(outcomes, string(outcome))
		return nil
	})
	chain := middleware.DeadLetter{DB: db, Consumer: consumer}.Middleware(
		func(msg *message.Message) ([]*message.Message, error) { return nil, deliver(db, handler, msg) })
	_, err := chain(onOrders(7, message.NewMessage("", []byte(`{}`)))) // without an event_id: it is derived
	require.NoError(t, err)
	broken = false
	replayed(t, db, chain)
	require.Equal(t, []string{"receipt 1"}, outcomes)
	require.Equal(t, 1, calls)
}

func TestAnotherBodyUnderAKnownIDIsAnotherEffect(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	var keys []string
	handler := charge(handlers.External{DB: db, Consumer: consumer}, func(_ context.Context, key string) ([]byte, error) {
		keys = append(keys, key)
		return nil, nil
	}, func([]byte) error { return nil })
	chain := middleware.DeadLetter{DB: db, Consumer: consumer}.Middleware(
		func(msg *message.Message) ([]*message.Message, error) { return nil, deliver(db, handler, msg) })
	_, err := chain(onOrders(7, event.New("order.paid", []byte(`{"order":"4711"}`), event.WithID("e-1"))))
	require.NoError(t, err)
	_, err = chain(onOrders(8, event.New("order.paid", []byte(`{"order":"4712"}`), event.WithID("e-1"))))
	require.NoError(t, err)
	require.Len(t, keys, 1)
	replayed(t, db, chain) // a person has decided that it is to take effect
	require.Len(t, keys, 2)
	require.NotEqual(t, keys[0], keys[1])
}

func TestAnEffectThatCannotBeRecordedIsNotBegun(t *testing.T) {
	t.Parallel()
	closed := testkit.Migrated(t)
	require.NoError(t, closed.Close())
	call := func(context.Context, string) ([]byte, error) { panic("called") }
	for name, x := range map[string]handlers.External{
		"DB is missing":            {Consumer: consumer, EventID: "e-1"},
		"the consumer has no name": {DB: closed, EventID: "e-1"},
		"missing event_id":         {DB: closed, Consumer: consumer},
		"Schema":                   {DB: closed, Consumer: consumer, EventID: "e-1", Schema: "A"},
		"begin":                    {DB: closed, Consumer: consumer, EventID: "e-1"},
	} {
		_, err := x.Do(context.Background(), "charge", call)
		require.ErrorContains(t, err, name)
		require.True(t, inbox.IsInfrastructure(err))
	}
	_, err := handlers.External{DB: closed, Consumer: consumer, EventID: "e-1"}.Do(context.Background(), "", call)
	require.ErrorContains(t, err, `step "" is not`)
}

func TestAPlainHandlerCallsUnderTheIDOfItsEvent(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	require.NoError(t, deliver(db, func(msg *message.Message) error {
		_, err := handlers.External{DB: db, Consumer: consumer}.Do(msg.Context(), "charge",
			func(context.Context, string) ([]byte, error) { return []byte("receipt"), nil })
		return err
	}, paid("e-1", 1)))
	require.Equal(t, consumer+" e-1 charge done receipt t", effects(t, db))
}

func TestACallIsRecordedInTheSchemaOfItsHandler(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t) // the default schema belongs to a neighbour
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Schema: "billing"}))
	for id, schema := range map[string]string{"unset": "", "named": "millrace"} {
		_, err := middleware.Dedup{DB: db, Schema: "billing", Consumer: consumer}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
			_, err := handlers.External{DB: db, Schema: schema}.Do(msg.Context(), "charge",
				func(context.Context, string) ([]byte, error) { return []byte("receipt"), nil })
			return nil, err
		})(paid(id, 1))
		require.NoError(t, err)
	}
	require.Equal(t, consumer+" named charge done receipt t", effects(t, db))
	require.Equal(t, "unset", testkit.Scan[string](t, db, "select string_agg(event_id, ', ') from billing.external_effect"))
}

func TestConsumersThatShareOneValueEachCallOrAreTold(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]struct{ calls, errors int }{"": {4, 0}, "billing": {2, 1}} {
		db, log, calls := testkit.Migrated(t), watermill.NewCaptureLogger(), 0
		x := handlers.External{DB: db, Consumer: name}
		require.NoError(t, x.Validate())
		for _, of := range [][2]string{{"billing", "e-1"}, {"mails", "e-1"}, {"billing", "e-2"}, {"mails", "e-2"}} {
			_, err := middleware.Dedup{DB: db, Consumer: of[0], Logger: log}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
				_, err := x.Do(msg.Context(), "call", func(context.Context, string) ([]byte, error) {
					calls++
					return nil, nil
				})
				return nil, err
			})(paid(of[1], 1))
			require.NoError(t, err)
		}
		require.Equal(t, want.calls, calls)
		require.Len(t, log.Captured()[watermill.ErrorLogLevel], want.errors)
	}
}

func TestACallThatIsRepeatedIsNotUnknownHoweverOld(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	x := handlers.External{DB: testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Consumer)), Consumer: consumer, EventID: "e-1"}
	away := errors.New("away")
	attempt := func() {
		_, err := x.Do(t.Context(), "charge", func(context.Context, string) ([]byte, error) { return nil, away })
		require.ErrorIs(t, err, away)
	}
	unknown := func() int { return testkit.Scan[int](t, db, "select count(*) from millrace.external_unknown") }
	attempt()
	require.Zero(t, unknown())
	testkit.Exec(t, db, "update millrace.external_effect set begun_at = begun_at - interval '2 hours'")
	require.Equal(t, 1, unknown())
	attempt()
	require.Zero(t, unknown())
}

package handlers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// inSequence applies versions of one order, which appends each to its note.
func inSequence(t *testing.T, db *sql.DB, s handlers.Sequence) (apply func(version int64) (bool, error)) {
	testkit.Exec(t, db, createView)
	s.Projection = status
	return func(version int64) (applied bool, err error) {
		err = commit(db, func(ctx context.Context, tx *sql.Tx) error {
			applied, err = s.Apply(ctx, tx, key, version, appendNote(version))
			return err
		})
		return applied, err
	}
}

func appendNote(version int64) func(ctx context.Context, tx *sql.Tx) error {
	return func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "update order_view set note = concat(note, $1::bigint)", version)
		return err
	}
}

const noteOfAll = "select coalesce(string_agg(note, ''), '') from order_view"

func TestAnEventWaitsForItsPredecessor(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		var gaps []handlers.Gap
		apply := inSequence(t, db, handlers.Sequence{OnGap: func(_ context.Context, gap handlers.Gap) { gaps = append(gaps, gap) }})
		for _, early := range []int64{2, 3} {
			_, err := apply(early)
			require.ErrorIs(t, err, handlers.ErrGap)
			require.False(t, event.IsPermanent(err) || inbox.IsInfrastructure(err), "it is parked, and tried again")
		}
		require.Zero(t, testkit.Scan[int](t, db, "select count(*) from order_view"))
		for version := int64(1); version <= 3; version++ {
			applied, err := apply(version)
			require.NoError(t, err)
			require.True(t, applied)
		}
		_, err := apply(5)
		require.EqualError(t, err, "handlers: sequence order_view: versions are missing before this one: 5 came after 3")
		applied, err := apply(2)
		require.NoError(t, err)
		require.False(t, applied)
		require.Equal(t, "123", testkit.Scan[string](t, db, noteOfAll))
		require.Equal(t, []handlers.Gap{{Key: key, Version: 2}, {Key: key, Version: 3}, {Key: key, Last: 3, Version: 5}}, gaps)
	})
}

func TestAConsumerThatStartsInTheMiddleHasNoGapThere(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		apply := inSequence(t, db, handlers.Sequence{StartAnywhere: true})
		_, err := apply(7)
		require.NoError(t, err)
		_, err = apply(9)
		require.ErrorIs(t, err, handlers.ErrGap)
		_, err = apply(8)
		require.NoError(t, err)
		require.Equal(t, "78", testkit.Scan[string](t, db, noteOfAll))
	})
}

func TestWhatIsMissingIsFetched(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	drivers(t, func(t *testing.T, db *sql.DB) {
		ahead := int64(-1) // of the event's version
		apply := inSequence(t, db, handlers.Sequence{
			Policy: handlers.GapFetch,
			Fetch: func(ctx context.Context, tx *sql.Tx, gap handlers.Gap) (int64, error) {
				reached := gap.Version + ahead
				for version := gap.Last + 1; version <= reached; version++ {
					if err := appendNote(version)(ctx, tx); err != nil {
						return 0, err
					}
				}
				return reached, nil
			},
		})
		applied, err := apply(3)
		require.NoError(t, err)
		require.True(t, applied)
		require.Equal(t, "123", testkit.Scan[string](t, db, noteOfAll))

		ahead = 1
		applied, err = apply(5)
		require.NoError(t, err)
		require.False(t, applied, "the state that was fetched has it")
		applied, err = apply(6)
		require.NoError(t, err)
		require.False(t, applied)
		require.Equal(t, "123456", testkit.Scan[string](t, db, noteOfAll))

		ahead = -2
		_, err = apply(9)
		require.ErrorIs(t, err, handlers.ErrGap, "not fetched far enough")
		require.Equal(t, "123456", testkit.Scan[string](t, db, noteOfAll), "and nothing of that stays")
		require.Equal(t, 6, testkit.Scan[int](t, db, "select status_version from order_view"))
	})
}

func TestAFetchThatFailsIsTheErrorOfTheEvent(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		away := errors.New("away")
		apply := inSequence(t, db, handlers.Sequence{
			Policy: handlers.GapFetch,
			Fetch:  func(context.Context, *sql.Tx, handlers.Gap) (int64, error) { return 0, away },
		})
		_, err := apply(2)
		require.ErrorIs(t, err, away)
	})
}

func TestAGapIsCountedAndPassed(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		gaps := 0
		apply := inSequence(t, db, handlers.Sequence{Policy: handlers.GapAlarm, OnGap: func(context.Context, handlers.Gap) { gaps++ }})
		applied, err := apply(3)
		require.NoError(t, err)
		require.True(t, applied)
		applied, err = apply(2)
		require.NoError(t, err)
		require.False(t, applied, "what comes late is not applied")
		_, err = apply(4)
		require.NoError(t, err)
		require.Equal(t, "34", testkit.Scan[string](t, db, noteOfAll))
		require.Equal(t, 1, gaps)
	})
}

func TestASequenceThatCannotWorkIsNamed(t *testing.T) {
	require.NoError(t, handlers.Sequence{Projection: status}.Validate())
	require.ErrorContains(t, handlers.Sequence{}.Validate(), "Projection: ")
	require.ErrorContains(t, handlers.Sequence{Projection: status, Policy: handlers.GapFetch}.Validate(), "Fetch is missing")
	require.ErrorContains(t, handlers.Sequence{Projection: status, Policy: 7}.Validate(), "Policy is GapPolicy(7)")
}

// An event whose predecessor has the same record key is parked, the predecessor passes it, and then its turn comes.
func TestAnEarlyEventIsParkedUntilItsPredecessorHasCome(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, db *sql.DB) {
		testkit.Exec(t, db, createView)
		sequence := handlers.Sequence{Projection: status}
		source := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
		parked, err := inbox.NewSubscriber(db, inbox.SubscriberConfig{Consumer: consumer, PollInterval: 10 * time.Millisecond}, nil)
		require.NoError(t, err)
		router, err := message.NewRouter(message.RouterConfig{}, nil)
		require.NoError(t, err)
		router.AddMiddleware(
			func(h message.HandlerFunc) message.HandlerFunc {
				return func(msg *message.Message) ([]*message.Message, error) {
					if _, ok := event.DeliveryFromContext(msg.Context()); !ok {
						msg.SetContext(event.ContextWithDelivery(msg.Context(), event.Delivery{Topic: "orders", Key: []byte("4711")}))
					}
					return h(msg)
				}
			},
			middleware.Drain,
			middleware.DeadLetter{DB: db, Consumer: consumer, Park: middleware.Park{
				MaxRounds: 1000, MinDelay: 10 * time.Millisecond, MaxDelay: 20 * time.Millisecond, Policy: inbox.Skip,
			}}.Middleware,
			middleware.Retry{MaxRetries: middleware.NoRetries}.Middleware,
			middleware.Dedup{DB: db, Consumer: consumer}.Middleware,
		)
		handle := handlers.Raw(func(ctx context.Context, tx *sql.Tx, msg *message.Message) error {
			e, err := event.Parse(msg)
			if err != nil {
				return err
			}
			_, err = sequence.Apply(ctx, tx, key, e.AggregateVersion, appendNote(e.AggregateVersion))
			return err
		})
		router.AddConsumerHandler(consumer, "orders", source, handle)
		router.AddConsumerHandler(consumer+".replay", "orders", parked, handle)
		ended := make(chan error, 1)
		go func() { ended <- router.Run(context.Background()) }()
		<-router.Running()

		require.NoError(t, source.Publish("orders", paid("third", 3)))
		require.NoError(t, source.Publish("orders", paid("second", 2)))
		require.Equal(t, 2, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where state = 'parked'"))
		require.NoError(t, source.Publish("orders", paid("first", 1)))
		testkit.Eventually(t, func() bool { return testkit.Scan[string](t, db, noteOfAll) == "123" }, patience, 10*time.Millisecond)
		require.NoError(t, router.Close())
		require.NoError(t, <-ended)
	})
}

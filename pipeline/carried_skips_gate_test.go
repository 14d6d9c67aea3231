//go:build gate

package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// carriedSQL counts the skips that have committed together with a handled event.
const carriedSQL = `select count(*) from millrace.inbox s
	where skip = 'open' and xmin::text in (select xmin::text from millrace.inbox where skip is null)`

// sendGroups sends n groups of events with these types. The events of a group share a key, and are numbered from 0 through all groups.
func (c *choosy) sendGroups(n int, types ...string) {
	var messages []*message.Message
	for i, name := range slices.Repeat(types, n) {
		messages = append(messages, typed(strconv.Itoa(i), "name", name, event.PartitionKeyKey, strconv.Itoa(i/len(types))))
	}
	c.send(messages...)
}

func TestAHandledEventCarriesTheSkipsBeforeIt(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"pgx", "postgres"} {
		t.Run(driver, func(t *testing.T) {
			s := newSkipper(t, release{config: handlers.ConsumerConfig{Parallelism: 1}})
			const events = 20 * 2 * releaseKeys
			applied := make(chan string, events)
			s.driver, s.service.OnApplied = driver, func(_ string, msg *message.Message) { applied <- string(msg.Payload) }
			s.send(20, "viewed", "placed")
			s.run()
			s.await("done 120, skipped viewed open 120")
			s.requireEffects(120, "true")
			require.Positive(t, testkit.Scan[int](t, s.db, carriedSQL))
			for n := range events {
				require.Equal(t, strconv.Itoa(n), testkit.Receive(t, applied), "the hooks keep their order")
			}
		})
	}
}

func TestCarriedSkipsLeaveTheHandlersTransactionAsItIs(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	for _, level := range []inbox.Isolation{inbox.ReadCommitted, inbox.RepeatableRead} {
		c := newChoosy(t)
		const groups = 40
		settings := make(chan string, groups)
		c.sendGroups(groups, "Viewed", "Viewed", "Paid")
		c.subscribe(handlers.ConsumerConfig{Types: []string{"Paid"}, Isolation: level}, func(msg *message.Message) error {
			return c.p.JoinTx(msg.Context(), func(ctx context.Context, tx *sql.Tx) error {
				var seen string
				err := tx.QueryRowContext(ctx, `select concat_ws(' ', current_setting('transaction_isolation'), current_setting('lock_timeout'),
					current_setting('idle_in_transaction_session_timeout'))`).Scan(&seen)
				settings <- seen
				return err
			})
		})
		c.awaitCount(3*groups, "state = 'done' and attempts = 1")
		for range groups {
			require.Equal(t, string(level)+" 10s 45s", testkit.Receive(t, settings))
		}
		require.Len(t, c.reached(), groups, "the router gets each handled event once")
		require.Equal(t, level == inbox.ReadCommitted, testkit.Scan[int](t, c.db, carriedSQL) > 0)
	}
}

func TestSkipsOutliveTheFailureOfTheEventThatCarriesThem(t *testing.T) {
	t.Parallel()
	for state, fail := range map[string]func() error{
		"dead":   func() error { return event.Permanent(errors.New("no such order")) },
		"parked": func() error { panic("a bug") },
	} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			c := newChoosy(t)
			c.sendGroups(20, "Viewed", "Viewed", "Paid")
			config := handlers.ConsumerConfig{Types: []string{"Paid"}, Retry: &middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}}
			c.subscribe(config, func(*message.Message) error { return fail() })
			c.awaitCount(20, "state = '"+state+"'")
			require.Equal(testkit.Promise(t), 40, testkit.Scan[int](t, c.db, "select count(*) from millrace.inbox where skip = 'open'"))
		})
	}
}

// The pool has two connections, and the topic one permit. The skip needs both after the handled event has given up its attempt.
func TestNoHandlerRunsBehindACarriedEventForAnotherProcess(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(2)
	c := &choosy{team: newTeamOn(t, db, pipeline.Config{Broker: pipeline.Postgres})}
	c.subscribe(handlers.ConsumerConfig{Types: []string{"Paid"}}, acceptAll)
	testkit.Exec(t, c.db, "select millrace.declare_consumers(gen_random_uuid(), 'other', $1)",
		`[{"consumer": "billing", "topic": "orders", "stopped": true, "types": ["Sent"], "others": false}]`)
	c.sendGroups(10, "Paid", "Viewed", "Sent", "Viewed", "Paid")
	c.awaitCount(50, "true")
	require.Equal(testkit.Promise(t), []string{"done done parked blocked blocked"}, testkit.Column[string](t, c.db, `
		select distinct string_agg(state, ' ' order by event_id::int) from millrace.inbox group by event_id::int / 5`))
	require.Len(t, c.reached(), 20, "no event is nacked")
}

// seenKeys replaces the Deduplicator's own repository, whose goroutine never ends.
type seenKeys struct{ keys sync.Map }

func (s *seenKeys) IsDuplicate(_ context.Context, key string) (bool, error) {
	_, seen := s.keys.LoadOrStore(key, true)
	return seen, nil
}

// The skip b fails until it is nacked. If c had reached the router by then, the Deduplicator would ack its next delivery.
func TestNoEventCarriesSkipsThroughADeduplicator(t *testing.T) {
	t.Parallel()
	c := newChoosy(t)
	testkit.Exec(t, c.db, `create sequence tries;
		create function refuse() returns trigger language plpgsql as $$ begin
		  if nextval('tries') <= 4 then raise 'the disk fails' using errcode = 'io_error'; end if;
		  return new; end $$;
		create trigger refuse before insert on millrace.inbox for each row when (new.event_id = 'b') execute function refuse()`)
	config := handlers.ConsumerConfig{Types: []string{"Paid"}, Retry: &middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}}
	c.subscribe(config, acceptAll, (&wmiddleware.Deduplicator{Repository: new(seenKeys)}).Middleware, c.p.Middleware)
	c.send(typed("a", "name", "Paid"))
	c.awaitRows("a done")
	ofKey := func(id, name string) *message.Message { return typed(id, "name", name, event.PartitionKeyKey, "ann") }
	c.send(ofKey("b", "Viewed"), ofKey("c", "Paid"), ofKey("d", "Paid"))
	c.awaitCount(1, "event_id = 'd'")
	require.Equal(testkit.Promise(t), "a done, b done, c done, d done", c.rows())
}

// The nack ends the event's context. A statement under that context could commit unconfirmed, and its skips would count as duplicates.
func TestSkipsAreNoDuplicatesAfterANackOfTheEventThatCarriesThem(t *testing.T) {
	t.Parallel()
	c := newChoosy(t)
	c.sendGroups(20, "Viewed", "Viewed", "Paid")
	var seen sync.Map
	c.subscribe(handlers.ConsumerConfig{Types: []string{"Paid"}}, func(msg *message.Message) error {
		if _, again := seen.LoadOrStore(string(msg.Payload), true); !again {
			msg.Nack()
		}
		return nil
	})
	c.await(c.metrics, `millrace_consumer_applied_total{consumer="billing"} 60`)
}

func TestTheHookOfADuplicateFollowsThoseOfItsSkips(t *testing.T) {
	s := newSkipper(t, release{config: handlers.ConsumerConfig{Parallelism: 1}})
	const events = 20 * 3 * releaseKeys
	duplicates := make(chan string, events)
	s.service.OnDuplicate = func(_ string, msg *message.Message) { duplicates <- string(msg.Payload) }
	s.send(20, "viewed", "viewed", "placed")
	s.run()
	s.await("done 120, skipped viewed open 240")
	s.sent = 0
	s.send(20, "viewed", "viewed", "placed")
	for n := range events {
		require.Equal(t, strconv.Itoa(n), testkit.Receive(t, duplicates))
	}
}

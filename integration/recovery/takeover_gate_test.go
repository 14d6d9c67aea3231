//go:build gate

package recovery_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/database/presence"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// longTimeout outlasts the test's patience, so events continue only if the kill itself is noticed. The built-in broker allows no more.
const longTimeout = 5 * time.Minute

func TestEventsContinueAfterAKillWithoutWaitingForATimeout(t *testing.T) {
	t.Parallel()
	for name, broker := range brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			takeOverTwice(t, broker)
		})
	}
}

// takeOverTwice kills a process beside a survivor, and then that survivor before its successor starts.
func takeOverTwice(t *testing.T, broker pipeline.Broker) {
	s := newService(t, broker)
	settings := replica{DSN: s.dsn, Consumer: s.consumer, Topic: s.queued.Topic, Broker: broker, Brokers: s.config.Brokers, Timeouts: longTimeout}
	awaitEnlisted := func(processes int) {
		s.await("relays and consumers have enlisted", patience, func() bool { return s.count("millrace.process_presence") == 2*processes })
	}
	killFirst := settings.start(t)
	s.write(20, 24)
	killSecond := settings.start(t)
	awaitEnlisted(2)

	killFirst()
	awaitEnlisted(1)
	s.awaitRecovery(20, patience)

	killSecond()
	settings.start(t)
	written := int(s.written.Load())
	s.await("each key has a later effect", patience, func() bool { return s.count("effect where n >= $1", written) >= 24 })
	s.awaitRecovery(20, patience)
	s.assertOrder()
}

// A member that has only lost the database still runs its handlers that have no transaction.
func TestAMemberWithoutATransactionIsTakenOverLater(t *testing.T) {
	t.Parallel()
	s := newService(t, "")
	testkit.Exec(t, s.db, `create table ended (name text, at timestamptz default clock_timestamp());
		create function note_end() returns trigger language plpgsql as $$ begin insert into public.ended values (old.name); return null; end $$;
		create trigger note_end after delete on millrace.process_presence for each row execute function note_end()`)
	p, err := pipeline.Open(t.Context(), s.dsn, s.config, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	withTransaction, without := s.consumer, testkit.Group(t)
	require.NoError(t, p.Consume(withTransaction, handlers.ConsumerConfig{}, s.handler()))
	subscriber, err := p.SubscriberWith(without, handlers.ConsumerConfig{NoTransaction: true})
	require.NoError(t, err)
	router := message.NewDefaultRouter(nil)
	router.AddConsumerHandler("mail", s.queued.Topic, subscriber, func(*message.Message) error { return nil })
	testkit.Run(t, p)
	testkit.Run(t, router)
	const relayAndMembers = 3
	s.await("all have enlisted", patience, func() bool { return s.count("millrace.process_presence") == relayAndMembers })

	// No process holds this lock. The first look may still follow trouble, and then deletes all such names at once.
	const addAbsent = "insert into millrace.process_presence (scope, name, lock) values ($1, $2, 1), ($3, $4, 1)"
	vanish := func(quick, slow string) {
		testkit.Exec(t, s.db, addAbsent, presence.GroupScope(withTransaction), quick, presence.GroupScope(without), slow)
		s.await("both names end", patience, func() bool { return s.count("ended where name in ($1, $2)", quick, slow) == 2 })
	}
	vanish("first", "second")
	vanish("quick", "slow")

	const furtherLooks = 5 // a second apart, or more
	seconds := testkit.Scan[float64](t, s.db, `select extract(epoch from slow.at - quick.at)::float8
		from ended quick, ended slow where quick.name = 'quick' and slow.name = 'slow'`)
	require.Greater(t, seconds, float64(furtherLooks-1))
}

package adopt_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestARollbackWithoutKafkaStrandsNothingIfNoConsumerHasStarted(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	s.consumeAlone(false, "true", nil)
	refused := s.run(3, rollingBack()...)
	require.Contains(t, refused.text, "No consumer has read 3 sent events")
	s.follow(refused.Problems[0])
	s.run(0, rollingBack()...)
	require.Equal(testkit.Promise(t), "a b c", s.unreadBy("billing"))
	require.Equal(testkit.Promise(t), "a b c", s.unreadBy("audit"))
}

func TestARollbackWithoutKafkaStrandsNothingOfAGroupWhoseConsumerNeverStarted(t *testing.T) {
	t.Parallel()
	for name, consumers := range map[string]map[string]error{
		"one of two":            {"audit": nil},
		"beside a new consumer": {"audit": nil, "search": nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := importedAlone(t)
			s.consumeAlone(false, fmt.Sprintf("count(*) = %d from millrace.inbox", 3*len(consumers)), consumers)
			refused := s.run(3, rollingBack()...)
			require.Contains(t, refused.Problems[0], `No consumer of the groups ["billing"] has read 3 sent events`)
			s.follow(refused.Problems[0])
			s.run(0, rollingBack()...)
			require.Equal(testkit.Promise(t), "a b c", s.unreadBy("billing"))
			require.Empty(testkit.Promise(t), s.unreadBy("audit"))
		})
	}
}

func TestTheOldCodeGetsASentEventAsAnOperatorHasEditedIt(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	s.exec(`insert into millrace.audit (actor, action, subject, reason, detail) values ('ann', 'outbox.edit', 'b', 'a wrong account',
		'{"event_id": "b", "differences": [{"field": "metadata.account", "after": null}, {"field": "metadata.guest", "after": "bob"}]}')`)
	s.consumeAlone(false, "true", nil)
	s.follow(s.run(3, rollingBack()...).Problems[0])
	require.Equal(testkit.Promise(t), "a=ann b=bob c=ann", s.value(`string_agg(uuid || '=' || concat(metadata ->> 'account', metadata ->> 'guest'), ' ' order by "offset")
		from `+table+` where uuid <> 'old'`))
}

func TestTheOldCodeGetsALongUUIDIfItsColumnHasRoom(t *testing.T) {
	t.Parallel()
	sent, unsent := strings.Repeat("s", 37), strings.Repeat("u", 37)
	for column, want := range map[string]string{"text": "2", "varchar(37)": "2", "varchar(36)": "0", "message_id": "0"} {
		t.Run(column, func(t *testing.T) {
			t.Parallel()
			s := importedAlone(t)
			s.exec("create domain message_id as varchar(36); alter table " + table + " alter uuid type " + column)
			const write = `insert into millrace.outbox (event_id, topic, payload) values ($1, $2, '{}')`
			s.exec(write, sent, s.topic)
			s.consumeAlone(false, "true", nil)
			s.exec(write, unsent, s.topic)
			s.follow(s.run(3, rollingBack()...).Problems[0])
			s.run(0, rollingBack()...)
			long := "count(*) from " + table + " where length(metadata ->> 'event_id') = 37"
			require.Equal(testkit.Promise(t), "2", s.value(long))
			require.Equal(t, want, s.value(long+" and uuid = metadata ->> 'event_id'"))
		})
	}
}

func TestARollbackWithoutKafkaAcceptsConsumersThatAreNotNamedLikeTheirGroups(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	s.consumeAlone(false, "count(*) = 6 from millrace.inbox", map[string]error{"audit.2": nil, "billing.2": nil})
	s.run(0, rollingBack()...)
}

// The service is stopped during a rollback, so this query must not grow with the outbox.
func TestARollbackReadsOnlyTheStatesOfUnreadEvents(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	s.consumeAlone(false, "true", nil)
	problem := s.run(3, rollingBack()...).Problems[0]
	_, query, found := strings.Cut(problem, "create table unfinished as ")
	require.True(t, found, problem)
	query, _, _ = strings.Cut(query, "\n")
	s.exec("insert into " + table + ` (uuid, payload, metadata, transaction_id)
		select 'later' || n, '{}', '{}', pg_current_xact_id() from generate_series(1, 2000) n`)
	s.exec("analyze millrace.outbox")
	conn, err := s.db.Conn(t.Context())
	require.NoError(t, err)
	defer conn.Close()
	testkit.NoNodeLooksAtMore(t, conn, query, 500)
}

// importedAlone returns a table of plain messages that two groups have read. The events a, b and c have followed its import.
func importedAlone(t *testing.T) *shop {
	t.Helper()
	s := newShop(t, offsetV4)
	s.brokers = nil
	s.writePlain("old")
	s.exec("delete from " + offsets)
	s.exec("insert into " + offsets + ` select g, "offset", transaction_id from ` + table + `, unnest('{audit,billing}'::text[]) g`)
	s.run(0, s.importing("--broker", "postgres", "--plain-topic", s.topic)...)
	s.writePlain("a", "b", "c")
	return s
}

func (s *shop) writePlain(ids ...string) {
	for _, id := range ids {
		s.exec("insert into "+table+` (uuid, payload, metadata, transaction_id) values ($1, '{}', '{"account": "ann"}', pg_current_xact_id())`, id)
	}
}

// consumeAlone runs a relay and consumers until all is sent and the condition holds. Each consumer answers event b with its error.
func (s *shop) consumeAlone(atLeastOnce bool, until string, consumers map[string]error) {
	p, err := pipeline.New(s.db, pipeline.Config{Broker: pipeline.Postgres, NoDeadLetterRecords: true}, watermill.NopLogger{})
	require.NoError(s.t, err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	if !atLeastOnce {
		router.AddMiddleware(p.Middleware)
	}
	for name, failure := range consumers {
		subscriber, err := p.SubscriberWith(name, handlers.ConsumerConfig{NoTransaction: atLeastOnce})
		require.NoError(s.t, err)
		router.AddConsumerHandler(name, s.topic, subscriber, func(msg *message.Message) error {
			if msg.UUID == "b" {
				return failure
			}
			return nil
		})
	}
	defer testkit.Run(s.t, p)()
	if len(consumers) > 0 {
		defer testkit.Run(s.t, router)()
	}
	s.await("bool_and(state = 'sent') from millrace.outbox_status")
	s.await(until)
}

// follow takes the steps of a refusal.
func (s *shop) follow(problem string) {
	for _, statements := range strings.Split(problem, "\n")[1:] {
		s.exec(statements)
	}
	s.run(0, strings.Fields(regexp.MustCompile(`"millrace (retention .*?)"`).FindStringSubmatch(problem)[1])...)
}

// unreadBy returns the UUIDs that watermill-sql would give a group, of the rows that have kept their metadata.
func (s *shop) unreadBy(group string) string {
	return s.value(`string_agg(uuid, ' ' order by transaction_id, "offset") from ` + table + ", " + offsets + ` where consumer_group = '` + group +
		`' and (transaction_id, "offset") > (last_processed_transaction_id, offset_acked) and metadata ->> 'account' = 'ann'`)
}

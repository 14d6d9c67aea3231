//go:build gate

package adopt_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestARollbackWithoutKafkaStrandsNothingOfAFailingConsumer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		atLeastOnce bool
		rows        string // of the inbox, once billing is stuck
	}{"unread": {true, "4"}, "parked": {false, "6"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := importedAlone(t)
			s.consumeAlone(c.atLeastOnce, "count(*) = "+c.rows+" from millrace.inbox", map[string]error{
				"audit": nil, "billing": event.RetryAfter(errors.New("a bug"), time.Hour),
			})
			s.writePlain("d")

			refused := s.run(3, rollingBack()...)
			require.Len(t, refused.Problems, 1)
			require.Contains(t, refused.Problems[0], `Consumer "billing" has not finished 2 sent events`)
			s.follow(refused.Problems[0])
			require.Equal(t, 1, s.run(0, rollingBack()...).Changed)
			s.writePlain("e")
			require.Equal(testkit.Promise(t), "b c d e", s.unreadBy("billing"))
			require.Equal(testkit.Promise(t), "d e", s.unreadBy("audit"))
		})
	}
}

func TestARollbackWithoutKafkaGuessesNoGroupForAConsumerWithAnotherName(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	s.consumeAlone(false, "count(*) = 6 from millrace.inbox", map[string]error{
		"audit.2": nil, "billing.2": event.RetryAfter(errors.New("a bug"), time.Hour),
	})
	problem := s.run(3, rollingBack()...).Problems[0]
	require.Contains(t, problem, "replace each GROUP")
	_, err := s.db.ExecContext(t.Context(), strings.Split(problem, "\n")[2])
	require.ErrorContains(t, err, `syntax error at or near "GROUP"`)

	s.follow(strings.ReplaceAll(problem, "(GROUP)", "('billing')"))
	s.run(0, rollingBack()...)
	require.Equal(testkit.Promise(t), "b c", s.unreadBy("billing"))
	require.Empty(testkit.Promise(t), s.unreadBy("audit"))
}

func TestTheCopyForOneGroupSkipsNoRowsOfAnEarlierCopy(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	bug := event.RetryAfter(errors.New("a bug"), time.Hour)
	s.consumeAlone(false, "count(*) = 6 from millrace.inbox", map[string]error{"audit": bug, "billing": bug})
	problems := s.run(3, rollingBack()...).Problems
	require.Len(t, problems, 2)
	s.follow(problems[0])
	second := strings.Split(problems[1], "\n")
	s.exec(second[1])
	_, err := s.db.ExecContext(t.Context(), second[2])
	require.ErrorContains(t, err, "let the old code handle them")
	require.Equal(testkit.Promise(t), "b c", s.unreadBy("audit"))

	s.exec("update " + offsets + ` set offset_acked = (select max("offset") from ` + table + ") where consumer_group = 'audit'")
	s.exec(second[2])
	require.Equal(testkit.Promise(t), "b c", s.unreadBy("billing"))
	require.Empty(testkit.Promise(t), s.unreadBy("audit"))
}

func TestARollbackWithoutKafkaOnlyNamesDeadLetters(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	s.consumeAlone(false, "count(*) = 6 from millrace.inbox", map[string]error{"audit": nil, "billing": event.Permanent(errors.New("never"))})
	require.Contains(t, s.run(0, rollingBack()...).text, `1 dead events of consumer "billing"`)
	require.Contains(t, s.run(0, "dlq", "list", "--state", "dead").text, "billing")
	require.Empty(testkit.Promise(t), s.unreadBy("billing"))
}

func TestARollbackWithoutKafkaStrandsNothingOfATableThatWentBackEarlier(t *testing.T) {
	t.Parallel()
	s := importedAlone(t)
	back := func(topic string) []string {
		return []string{"adopt", "rollback", "--table", "watermill_" + topic, "--yes"}
	}
	p, err := pipeline.New(s.db, pipeline.Config{Broker: pipeline.Postgres, ConsumeOnly: true}, watermill.NopLogger{})
	require.NoError(t, err)
	defer testkit.Run(t, p)()
	publish := func(topic string) {
		require.NoError(t, p.Publisher().Publish(topic, message.NewMessage(watermill.NewUUID(), []byte("{}"))))
	}
	for _, topic := range []string{"mail", "sms"} {
		s.exec("create table watermill_" + topic + " (like " + table + " including all)")
		s.exec("create table watermill_offsets_" + topic + " (like " + offsets + " including all)")
		s.run(0, "adopt", "import", "--broker", "postgres", "--table", "watermill_"+topic, "--plain-topic", topic, "--allow-key-change", "--yes")
		s.run(0, back(topic)...) // the unsent events of a table that is still imported are no obstacle
	}
	publish("mail")
	publish("sms")

	refused := s.run(3, rollingBack()...)
	require.Len(t, refused.Problems, 2)
	require.Contains(t, refused.text, "watermill_sms")
	require.Equal(testkit.Promise(t), 1, s.run(0, back("mail")...).Changed)
	require.Equal(testkit.Promise(t), 1, s.run(0, back("sms")...).Changed)
	s.run(0, "adopt", "rollback", "--table", table, "--dry-run")

	publish("mail")
	s.consumeAlone(true, "count(*) = 6 from millrace.inbox", map[string]error{"audit": nil, "billing": nil})
	refused = s.run(3, rollingBack()...)
	require.Contains(t, refused.text, "No consumer has read 1 sent events of topic mail")
	require.NotContains(t, refused.text, "offset_acked", "the old code uses that table again, so its groups must skip no row")
}

//go:build gate

package pgbroker_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

func TestStartSettingsApplyOnlyWithoutACursor(t *testing.T) {
	s := newSystem(t)
	for _, id := range numbered("a", 5) {
		s.send(id)
		s.age("1 hour")
	}
	s.read(pgbroker.SubscriberConfig{Consumer: "audit", StartAt: time.Now().Add(-150 * time.Minute)}).gets("a4", "a5")
	tomorrow := s.read(pgbroker.SubscriberConfig{Consumer: "mails", StartAt: time.Now().Add(24 * time.Hour)})
	newest := pgbroker.SubscriberConfig{Consumer: "billing", StartNewest: true}
	first := s.read(newest)
	s.send("a6")
	tomorrow.gets("a6")
	first.gets("a6")
	first.awaitHandled(6)
	require.NoError(t, first.Close())
	s.send("a7")
	s.age("1 second")
	s.read(newest).gets("a7")
	require.Subset(t, s.exempt(), numbered("a", 5))
}

func TestAnEventWithoutAReceiptIsNotInThePast(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	s.send("a2")
	s.age("5 seconds")
	testkit.Exec(t, s.db, "delete from millrace.outbox_receipt_batch where 2 = any(positions)")
	s.read(pgbroker.SubscriberConfig{Consumer: "billing", StartNewest: true}).gets("a2")
	require.Equal(t, []string{"a1"}, s.exempt())
}

func TestANewConsumerStartsAfterTheLastGapBeforeTheCutOff(t *testing.T) {
	for name, c := range map[string]struct {
		deleted, deletedRow string
		gets, exempt        []string
	}{
		"no gap":                 {"", "", []string{"a1", "a2", "a3", "a4", "a5", "a6"}, nil},
		"a deleted event":        {"a2", "", []string{"a3", "a4", "a5", "a6"}, []string{"a1"}},
		"a deleted row":          {"a3", "a3", []string{"a4", "a5", "a6"}, []string{"a1", "a2"}},
		"the last old row":       {"a4", "a4", []string{"a5", "a6"}, []string{"a1", "a2", "a3"}},
		"an event that was late": {"a5", "", []string{"a1", "a2", "a3", "a4", "a6"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSystem(t)
			s.send("a1", "a2")
			s.send("a3")
			s.send("a4")
			s.age("20 days")
			s.send("a5", "a6")
			testkit.Exec(t, s.db, "update millrace.ledger_control set cleaned_until = now() - interval '14 days'")
			testkit.Exec(t, s.db, "delete from millrace.outbox where event_id = $1", c.deleted)
			testkit.Exec(t, s.db, "delete from millrace.outbox_log where event_ids = array[$1]", c.deletedRow)
			s.read(billing).gets(c.gets...)
			require.ElementsMatch(t, c.exempt, s.exempt())
		})
	}
}

func TestAStartOutlastsTheFirstOffsetsOfKafka(t *testing.T) {
	s := newSystem(t)
	s.send("a1")
	s.age("1 hour")
	s.read(pgbroker.SubscriberConfig{Consumer: "billing", StartNewest: true}).awaitHandled(1)
	testkit.Exec(t, s.db, "insert into millrace.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset) values ('billing', 'orders', 0, 'id', 0)")
	require.Equal(t, []string{"a1"}, s.exempt())
}

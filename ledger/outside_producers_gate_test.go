//go:build gate

package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
)

func TestRecordsOfANamedProducerAreNoFindingsAndHideNone(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("o", 1, 2)
	s.settled()
	refund := []string{event.TypeKey, "refund.made", "source", "legacy"}
	s.produce(
		s.record("theirs", "{}", refund...),
		s.record("", "plain"),
		s.record("stray", "{}", event.TypeKey, "refund.made"),
		s.record(eventID("o0", 1), "altered", refund...),
	)
	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash)
		values ('projector', 'theirs', 'done', $1, 0, 2, ''), ('projector', 'invented', 'done', $1, 0, 99, '')`, s.topic)
	s.exec(`delete from millrace.outbox where event_id = $1`, eventID("o0", 2))
	config := s.bare()
	config.PageSize = 2
	run := func() []string {
		report, err := s.ledger(config).RunIncremental(t.Context())
		require.NoError(t, err)
		return found(report)
	}
	at := func(kind, offset string) string { return kind + " " + s.topic + "/0/" + offset }
	theirs := []string{at(reconciliation.KindExtraInTopic, "2"), at(reconciliation.KindExtraInTopic, "3")}
	unnamed := run()
	require.Subset(t, unnamed, theirs)

	config.Producers = []ledger.Producer{
		{Name: "legacy", Topics: []string{s.topic}, EventTypes: []string{"refund.*"}, Headers: []string{"source=legacy"}},
		{Name: "plain", Topics: []string{s.topic}, Headers: []string{"event_id="}},
		{Name: "elsewhere", Topics: []string{"another"}, EventTypes: []string{"*"}},
	}
	named := run()
	require.ElementsMatch(t, unnamed, append(theirs, named...))
	require.Subset(t, named, []string{at(reconciliation.KindExtraInTopic, "4"), at(reconciliation.KindPayloadMismatch, "5"), "effect_without_event projector/invented"})
	require.Len(t, named, 4, "the fourth is the deleted event")
	require.Equal(t, named, run())

	config.Producers = nil
	require.Equal(t, unnamed, run(), "the proof does not outlive the names")
}

func TestDeadLettersOfAnotherDatabaseOnASharedTopicAreNoFindings(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.change("o", 1)
	s.settled()
	s.produce(s.record("dlq:shipping:a:1", "{}"), s.record("dlq:projector:a:1", "{}"))
	require.Equal(t, []string{"extra_in_topic " + s.topic + "/0/2"}, found(s.run(s.bare())))
}

func TestAProducerThatWouldMatchEveryRecordIsRefused(t *testing.T) {
	t.Parallel()
	err := ledger.Config{Producers: []ledger.Producer{{Name: "legacy", Topics: []string{"orders"}}, {Name: "legacy", Headers: []string{"a"}}}}.Validate()
	require.ErrorContains(t, err, `"legacy" would match every record`)
	require.ErrorContains(t, err, "is empty or taken, or it has no Topics")
	require.ErrorContains(t, err, `write the header "a" as "name=value"`)
}

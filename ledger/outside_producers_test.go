package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	headers "github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAPoisonCopyThatIsPutBackOnItsTopicIsNoFinding(t *testing.T) {
	t.Parallel()
	s, poison := newShop(t, 1), testkit.Topic(t, 1)
	s.exec(`insert into millrace.outbox (event_id, topic, payload, metadata) values ('failed', $1::text, 'a', '{}'),
		('copy', $2, 'a', jsonb_build_object('topic_poisoned', $1::text)), ('misplaced', $2, 'a', '{"topic_poisoned": "another"}')`, s.topic, poison)
	s.relay()
	theirs := headers.CopyID("failed", headers.AssignID())
	link := []string{headers.PoisonedIDKey, "failed", headers.CopyPrefixKey, headers.IDPrefix(theirs), headers.PoisonedTopicKey, s.topic}
	s.produce(
		s.record("copy", "a"),
		s.record(theirs, "a", link...),
		s.record("copy", "altered"),
		s.record(theirs, "altered", link...),
		s.record("misplaced", "a", headers.PoisonedTopicKey, s.topic),
		s.record("stray", "a", link...),
	)
	extra := "extra_in_topic " + s.topic + "/0/"
	require.Equal(t, []string{extra + "3", extra + "4", extra + "5", extra + "6"}, found(s.run(s.bare())))
}

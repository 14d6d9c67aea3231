package erasure_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/internal/format/header"
)

func TestPoisonCopiesAreErasedInArchivesAndInboxes(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	const write = `insert into millrace.outbox (event_id, topic, payload, metadata, created_at)
		values ($1, 'poison', convert_to($2, 'UTF8'), jsonb_build_object('millrace_poisoned_id', 'a', 'millrace_copy_prefix', $3::text), now() - interval '1 day')`
	prefix := header.CopyPrefix("a")
	r.exec(write, header.CopyID("a", header.AssignID()), secret, prefix)
	r.exec(write, "archived-follow-up", other, prefix)
	r.send()
	r.archive(nil)
	r.exec(write, "dead-end-follow-up", other, prefix)
	theirs := delivery("mails", header.CopyID("a", header.AssignID()))
	theirs.Headers[header.PoisonedIDKey], theirs.Headers[header.CopyPrefixKey] = "a", prefix
	r.deadLetter(theirs)

	report := r.erase(erasure.Request{EventIDs: []string{"a"}, Discard: true})
	require.Len(t, report.EventIDs, 2)
	require.Empty(t, r.holders(secret))
	require.Len(t, r.holders(other), 2)
}

//go:build gate

package retention_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

func TestAFindingThatIsExplainedKeepsNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 1, 20*day)
	r.sent("%")
	r.found(r.reconciled(), "e-1")
	r.exec("insert into millrace.ledger_explanation (kind, subject, reason, actor) values ('missing_in_topic', 'e-1', 'a test', 'ann')")
	require.EqualValues(t, 1, r.clean(retention.Config{}).Deleted["outbox"])
}

func TestADiscardedEventGoesWithItsParkedRowAtAnAgeOfItsOwn(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 2, 100*day)
	r.exec(`insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks, updated_at)
		select shard, position, event_id, topic, 'discarded', false, clock_timestamp() - case event_id when 'e-1' then interval '95 days' else interval '80 days' end from millrace.outbox`)
	r.reconciled()
	result := r.clean(retention.Config{})
	require.EqualValues(t, 1, result.Deleted["outbox"])
	require.EqualValues(t, 1, result.Deleted["outbox_parked"])
	require.EqualValues(t, 1, result.Kept[retentionrule.KeptTooYoung])
	require.EqualValues(t, 1, r.count("select count(*) from millrace.outbox_parked p join millrace.outbox o using (event_id) where event_id = 'e-2'"))
	require.Zero(t, r.clean(retention.Config{Parked: retention.Forever}).Deleted["outbox"])
}

func TestWhatEventsReferToIsAskedForBeforeTheyGo(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 5, 20*day)
	r.sent("%")
	r.reconciled()
	var asked []retention.Event
	refusal := errors.New("in use")
	config := retention.Config{Referenced: func(_ context.Context, events []retention.Event) error {
		asked = events
		return refusal
	}}
	require.EqualValues(t, 5, r.clean(config).Kept[retentionrule.KeptReferenced])
	require.EqualValues(t, 5, r.count("select count(*) from millrace.outbox"))
	require.Len(t, asked, 5)
	require.Equal(t, "orders", asked[0].Topic)
	require.Equal(t, map[string]string{"a": "b"}, asked[0].Metadata)
	require.JSONEq(t, `{"n":1}`, string(asked[0].Payload))
	require.WithinDuration(t, time.Now().Add(-20*day), asked[0].CreatedAt, time.Hour)
	refusal = nil
	require.EqualValues(t, 5, r.clean(config).Deleted["outbox"])
}

func TestForeverKeepsEverything(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 5, 2000*day)
	r.sent("%")
	r.reconciled()
	require.Zero(t, r.clean(retention.Config{Outbox: retention.Forever, Findings: retention.Forever}).Rows())
}

//go:build gate

package move_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// The modes of docs/guides/transactional-mode.md.
var (
	unchanged       = release{noTransaction: true}
	unchangedParks  = release{noTransaction: true, parks: true}
	withTransaction = release{moved: true}
)

// The release at the end has no Park, and still has to finish the parked events. On Kafka, a plain producer writes to pam, pat and pia.
func TestARollingDeployToTheTransactionAndBackLosesNoEvent(t *testing.T) {
	t.Parallel()
	onBothBrokers(t, func(t *testing.T, b *bank) {
		fleet := []*replica{b.start(unchangedParks), b.start(unchangedParks)}
		stopWriters := b.keepWriting("ann", "bob", "cat", "dan", "eve", "fay")
		var parked, plain []string
		if b.config.Brokers != nil {
			plain = []string{"pam", "pat", "pia"}
		}
		writePlain := func() {
			for _, account := range plain {
				b.writePlain(account, nil)
			}
		}
		park := func(account, plainAccount string) {
			parked = append(parked, b.reach("parked", account, errLocked))
			if plain != nil {
				parked = append(parked, b.writePlain(plainAccount, errLocked))
				b.until("the plain record is parked", func() bool { return b.count("parked") == len(parked) })
			}
		}
		// roll replaces one replica after the other, so both modes run at the same time.
		roll := func(to release) {
			for i, old := range fleet {
				writePlain()
				fleet[i] = b.start(to)
				before := len(b.effects("book"))
				b.until("events are booked", func() bool { return len(b.effects("book")) > before+8 })
				writePlain()
				old.stop()
			}
			b.untilTried(parked, fleet...)
		}
		// finishOldest lets a release handle what the other has parked: an event of the outbox, and a plain record.
		finishOldest := func() {
			n := 1 + min(len(plain), 1)
			for _, id := range parked[:n] {
				b.mend(id)
				b.until(id+" is booked", func() bool { return slices.Contains(b.effects("book"), id) })
			}
			parked = parked[n:]
		}

		park("ann", "pam")
		park("bob", "pat")
		roll(withTransaction)
		finishOldest()
		park("cat", "pam")
		roll(unchanged)
		finishOldest()
		finishOldest()
		stopWriters()

		want, all := map[string][]string{}, 0
		for account, n := range b.written {
			for i := 1; i <= n; i++ {
				want[account] = append(want[account], fmt.Sprint(account, " ", i))
			}
			all += n
		}
		// The at-least-once mode may repeat an event if a busy machine makes it lose its partition, so only first effects count.
		firstEffects := func() []string {
			return testkit.Column[string](t, b.db, "select event_id from effect group by event_id order by min(n)")
		}
		b.until("each event is booked", func() bool { return len(firstEffects()) == all && b.count("parked")+b.count("blocked") == 0 })
		got := map[string][]string{}
		for _, id := range firstEffects() {
			account, _, _ := strings.Cut(id, " ")
			got[account] = append(got[account], id)
		}
		require.Equal(testkit.Promise(t), want, got)
		require.Zero(t, b.count("dead"))
		t.Logf("%d events, %d repeats", all, len(b.effects("book"))-all)
	})
}

// The at-least-once mode knows a record without an event_id by its offset, and the transactional mode by its UUID.
func TestAfterAKillNeitherModeRepeatsAHandledRecord(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ killed, next release }{
		"to the transaction": {unchanged, withTransaction},
		"back":               {withTransaction, unchanged},
		"at-least-once mode": {unchanged, unchanged},
		"transactional mode": {withTransaction, withTransaction},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBank(t, "")
			b.topic = testkit.Topic(t, 1)
			r := b.start(c.killed)
			b.reach("done", "ann", nil)
			b.writePlain("ann", nil)
			b.until("both have a row", func() bool { return b.count("done") == 2 })
			r.stop()
			b.forgetOffset()

			b.start(c.next)
			b.reach("done", "ann", nil)
			require.Equal(testkit.Promise(t), []string{"ann 1", "ann 2", "ann 3"}, b.effects("book"))
		})
	}
}

func TestOnlyTheTransactionalModeTakesARepeatedUUIDForADuplicate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		version       release
		effects, dead int
	}{"at-least-once mode": {unchanged, 4, 0}, "transactional mode": {withTransaction, 2, 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBank(t, "")
			b.config.NoDeadLetterRecords = true
			b.start(c.version)
			for _, payload := range []string{"locked", "open", "locked"} {
				b.producePlain("pam", "the same UUID", payload)
			}
			b.producePlain("pam", "last", "")
			b.until("the last is booked", func() bool { return slices.Contains(b.effects("book"), "last") })
			require.Len(t, b.effects("book"), c.effects)
			require.Equal(t, c.dead, b.count("dead"))
		})
	}
}

// writePlain is write for a producer on watermill-kafka. The id is only the message's UUID.
func (b *bank) writePlain(account string, failure error) (id string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	id = b.next(account, failure)
	b.producePlain(account, id, id)
	return id
}

func (b *bank) producePlain(key, uuid, payload string) {
	testkit.Produce(b.t, &kgo.Record{
		Topic: b.topic, Key: []byte(key), Value: []byte(payload), Headers: []kgo.RecordHeader{{Key: wkafka.UUIDHeaderKey, Value: []byte(uuid)}},
	})
}

// forgetOffset leaves the first partition as a process does that is killed before it has committed an offset.
func (b *bank) forgetOffset() {
	client, err := kgo.NewClient(kgo.SeedBrokers(b.config.Brokers...))
	require.NoError(b.t, err)
	defer client.Close()
	var oldest kadm.Offsets
	oldest.AddOffset(b.topic, 0, 0, -1)
	b.until("the offset is committed", func() bool {
		return kadm.NewClient(client).CommitAllOffsets(context.Background(), b.consumer, oldest) == nil
	})
}

func (b *bank) count(state string) int {
	return testkit.Scan[int](b.t, b.db, "select count(*) from millrace.inbox where state = $1", state)
}

//go:build gate

package move_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestARollingDeployToMiddlewareAndBackKeepsEachEffectOnceAndInOrder(t *testing.T) {
	t.Parallel()
	onBothBrokers(t, func(t *testing.T, b *bank) {
		fleet := []*replica{b.start(chained), b.start(chained)}
		stopWriters := b.keepWriting("ann", "bob", "cat", "dan", "eve", "fay", "gus", "hal")
		var audits []string
		// roll replaces one replica after the other, so two releases run at the same time. The new release gives the parked events a round.
		roll := func(to release, parked ...string) {
			for i, old := range fleet {
				audits = append(audits, fmt.Sprint("audit ", len(audits)))
				b.audit(old, audits[len(audits)-1])
				next := b.start(to)
				old.stop()
				fleet[i] = next
				b.audit(next, audits[len(audits)-1]) // a redelivery
				if b.config.Brokers != nil {         // on PostgreSQL, an old replica may still be the topic's reader
					b.untilTried(parked, next)
				}
				before := len(b.effects("book"))
				b.until("events are booked", func() bool { return len(b.effects("book")) > before+8 })
			}
			b.untilTried(parked, fleet...)
		}

		dead := []string{b.reach("dead", "ivy", errClosed)}
		roll(prepared)
		byChain, throughout := b.reach("parked", "ann", errLocked), b.reach("parked", "bob", errLocked)
		roll(moved, byChain, throughout)
		byMiddleware := b.reach("parked", "cat", errLocked)
		dead = append(dead, b.reach("dead", "ivy", errClosed))
		b.mend(byChain)
		roll(prepared, throughout, byMiddleware)
		b.mend(throughout)
		b.mend(byMiddleware)
		waiting := func() int {
			return testkit.Scan[int](t, b.db, "select count(*) from millrace.inbox where state in ('parked', 'blocked')")
		}
		b.until("the mended events are done", func() bool { return b.state(throughout) == "done" && b.state(byMiddleware) == "done" })
		// On PostgreSQL, new events go first. On a busy machine, they can get blocked faster than the blocked ones are handled.
		b.withoutWrites(func() { b.until("no event waits", func() bool { return waiting() == 0 }) })
		roll(chained)
		stopWriters()

		want, got, all := map[string][]string{}, map[string][]string{}, 0
		for account, n := range b.written {
			for i := 1; i <= n && account != "ivy"; i++ {
				want[account] = append(want[account], fmt.Sprint(account, " ", i))
			}
			all += n
		}
		b.until("each event has a row", func() bool {
			return testkit.Scan[int](t, b.db, "select count(*) from millrace.inbox where consumer = $1 and state in ('done', 'dead')", b.consumer) == all
		})
		for _, id := range b.effects("book") {
			account, _, _ := strings.Cut(id, " ")
			got[account] = append(got[account], id)
		}
		require.Equal(testkit.Promise(t), want, got)
		require.Equal(testkit.Promise(t), audits, b.effects("audit"))
		require.Equal(t, dead, testkit.Column[string](t, b.db, "select event_id from millrace.inbox where state = 'dead' order by 1"))
		require.Equal(t, []string{b.poison, b.poison}, b.recordTopics())
	})
}

// keepWriting writes to the accounts in turn, until stop. It lets a consumer that is far behind catch up, or a busy machine would never end.
func (b *bank) keepWriting(accounts ...string) (stop func()) {
	return start(b.t, func(ctx context.Context) error {
		pace := time.NewTicker(tick / 2)
		defer pace.Stop()
		for i := 0; ; {
			select {
			case <-ctx.Done():
				return nil
			case <-pace.C:
			}
			var stored int
			if err := b.db.QueryRow("select count(*) from millrace.inbox where consumer = $1", b.consumer).Scan(&stored); err != nil {
				return err
			}
			if i > stored+32 {
				continue
			}
			if _, err := b.write(accounts[i%len(accounts)], nil); err != nil {
				return err
			}
			i++
		}
	})
}

func TestAHandlerOnAnotherSubscriberLosesDedupUnlessItHasItsOwnChain(t *testing.T) {
	t.Parallel()
	onBothBrokers(t, func(t *testing.T, b *bank) {
		careless := moved
		careless.auditsChain = false
		deliverTo := func(version release) []string {
			r := b.start(version)
			defer r.stop()
			b.audit(r, "a")
			return b.effects("audit")
		}
		require.Equal(t, []string{"a"}, deliverTo(chained))
		require.Equal(testkit.Promise(t), []string{"a"}, deliverTo(moved))
		require.Equal(t, []string{"a", "a"}, deliverTo(careless))
	})
}

func TestDeadLettersLeaveThePoisonTopicUnlessItIsTheDeadLetterTopic(t *testing.T) {
	t.Parallel()
	onBothBrokers(t, func(t *testing.T, b *bank) {
		careless := moved
		careless.deadLetterTopic = false
		for _, version := range []release{chained, moved, careless} {
			r := b.start(version)
			b.reach("dead", "ann", errClosed)
			r.stop()
		}
		require.Equal(t, []string{b.poison, b.poison, b.topic + ".dlq"}, b.recordTopics())
	})
}

func TestAChainDeadLettersParkedEventsUnlessItHasRoundsLeft(t *testing.T) {
	t.Parallel()
	const few = 3
	tooFew := prepared
	tooFew.maxRounds = few // the rounds under Middleware count too
	for name, c := range map[string]struct {
		back    release
		state   string
		effects []string
	}{
		"no Park":        {chained, "dead", []string{"ann 2"}},
		"too few rounds": {tooFew, "dead", []string{"ann 2"}},
		"enough rounds":  {prepared, "done", []string{"ann 1", "ann 2"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onBothBrokers(t, func(t *testing.T, b *bank) {
				r := b.start(moved)
				first, second := b.reach("parked", "ann", errLocked), b.reach("blocked", "ann", nil)
				b.until("some rounds have passed", func() bool { return b.rounds(first) >= few })
				r.stop()
				rounds := b.rounds(first)

				b.start(c.back)
				b.until("the chain has ended a round", func() bool { return b.state(first) == "dead" || b.rounds(first) > rounds })
				b.mend(first)
				b.until(second+" is done", func() bool { return b.state(second) == "done" })
				require.Equal(t, c.state, b.state(first))
				require.Equal(t, c.effects, b.effects("book"))
			})
		})
	}
}

// Nothing delivers such an event again, so the steps give Park only to the chains of the pipeline's subscribers.
func TestParkInTheRoutersChainAlsoParksTheEventsOfOtherSubscribers(t *testing.T) {
	t.Parallel()
	onBothBrokers(t, func(t *testing.T, b *bank) {
		careless := chained
		careless.maxRounds = prepared.maxRounds
		for id, version := range map[string]release{"parked": careless, "dead": prepared} {
			r := b.start(version)
			b.failures.Store(id, errLocked)
			b.audit(r, id)
			require.Equal(t, id, b.state(id))
			r.stop()
		}
	})
}

//go:build full

package integration_test

import (
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var sliceKills = flag.Int("slice-kills", 25, "how often a consumer of slices is killed")

func TestKilledSlicesLoseDoubleAndReorderNothing(t *testing.T) {
	t.Parallel()
	const orders, versions = 20, 40
	kills := *sliceKills
	s := newSystem(t, 2)
	consumer := s.name("model")
	order := consumerOrder{Brokers: s.brokers, Consumer: consumer, Slices: true, InstanceID: "model"}
	handled := func() int { return s.count("select count(*) from effect") }
	interrupted := 0
	for kill := range kills {
		all := history(orders, kill*versions+1, (kill+1)*versions)
		for partition := range int32(2) {
			s.send(partition, everyOther(all, int(partition))...)
		}
		before, member := handled(), s.startConsumer(order)
		s.await(func() bool { return handled() >= before+len(all)/2 })
		member.kill(s)
		if handled() < (kill+1)*len(all) {
			interrupted++
		}
	}
	member := s.startConsumer(order)
	s.awaitCommitted(consumer, s.topic)
	member.leave(s)
	s.requireOnceInOrder(consumer, kills*orders*versions)
	require.Greater(t, interrupted, kills/2)
}

func everyOther[T any](all []T, from int) (some []T) {
	for i := from; i < len(all); i += 2 {
		some = append(some, all[i])
	}
	return some
}

func TestAnEventThatCrashesItsSliceBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer, all := s.name("model"), history(10, 1, 200)
	s.send(0, all...)
	s.crashUntilDead(consumer, "o7-v100", len(all))
}

func TestARefilledEventThatCrashesItsSliceBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("model")
	s.forgotten(10, 20)
	s.rebuild(consumer, func() {})
	s.crashUntilDead(consumer, "o7-v15", 200)
}

// crashUntilDead restarts a consumer that crashes on one of its events, until it has handled all others.
func (s *system) crashUntilDead(consumer, culprit string, events int) {
	t := s.t
	order := consumerOrder{Brokers: s.brokers, Consumer: consumer, Slices: true, InstanceID: "model", CrashOn: culprit}
	for crashes := 0; len(s.dead(consumer)) == 0; crashes++ {
		require.Less(t, crashes, 25)
		_, err := s.db.Exec("update millrace.inbox set due_at = now() where state = 'parked'") // the claims of the last process expire
		require.NoError(t, err)
		member, ended := s.startConsumer(order), make(chan error, 1)
		go func() { ended <- member.cmd.Wait() }()
		s.awaitFor(time.Minute, func() bool {
			return len(ended) > 0 || s.count("select count(*) from effect") == events-1 && len(s.dead(consumer)) > 0
		})
		_ = member.input.Close() // Wait has closed it after a crash
		if <-ended == nil {
			break
		}
	}
	require.Equal(t, order.CrashOn, s.dead(consumer)[0].EventID)
	s.requireOnceInOrder(consumer, events-1)
}

func TestTheMemoryOfAConsumerOfSlicesDoesNotGrowWithItsBacklog(t *testing.T) {
	t.Parallel()
	peak := func(versions int) (kilobytes int) {
		const orders = 100
		s := newSystem(t, 1)
		consumer, noise := s.name("model"), make([]byte, 2<<10)
		for from := 1; from < versions; from += 10 {
			messages := history(orders, from, from+9)
			for _, msg := range messages {
				_, _ = rand.Read(noise)
				msg.Payload = fmt.Appendf(nil, `{"note":"%x"}`, noise)
			}
			s.send(0, messages...)
		}
		member := s.startConsumer(consumerOrder{Brokers: s.brokers, Consumer: consumer, Slices: true})
		s.awaitFor(5*time.Minute, func() bool { return s.lag(consumer, s.topic) == 0 })
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", member.cmd.Process.Pid))
		require.NoError(t, err)
		member.leave(s)
		s.requireOnceInOrder(consumer, orders*versions)
		kilobytes, err = strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]))
		require.NoError(t, err)
		return kilobytes
	}
	small, large := peak(80), peak(800) // 32 MiB and 320 MiB
	t.Logf("peak memory: %d kB, and %d kB with ten times the backlog", small, large)
	require.Less(t, large, 2*small)
}

//go:build full

package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestKilledSlicesLoseDoubleAndReorderNothing(t *testing.T) {
	t.Parallel()
	const orders, versions, kills = 20, 40, 25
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
	consumer, all := s.name("model"), history(10, 1, 60)
	s.send(0, all...)
	order := consumerOrder{Brokers: s.brokers, Consumer: consumer, Slices: true, InstanceID: "model", CrashOn: "o7-v50"}
	for crashes := 0; len(s.dead(consumer)) == 0; crashes++ {
		require.Less(t, crashes, 25)
		member, ended := s.startConsumer(order), make(chan error, 1)
		go func() { ended <- member.cmd.Wait() }()
		s.awaitFor(time.Minute, func() bool {
			return len(ended) > 0 || s.count("select count(*) from effect") == len(all)-1 && len(s.dead(consumer)) > 0
		})
		_ = member.input.Close() // Wait has closed it after a crash
		if <-ended == nil {
			break
		}
	}
	require.Equal(t, order.CrashOn, s.dead(consumer)[0].EventID)
	s.requireOnceInOrder(consumer, len(all)-1)
}

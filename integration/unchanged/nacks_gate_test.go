//go:build gate

package unchanged_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestWithParkOnlyTheFailingKeyWaits(t *testing.T) {
	onBothBrokers(t, func(t *testing.T, s *service) {
		var mended atomic.Bool
		var applied []string // only one key's handlers append, one after the other
		s.backlog(slices.Concat(series("a", 0, 200), series("b", 0, 5))...)
		s.start(quickPark(), func(msg *message.Message) error {
			if msg.UUID == "a-150" && !mended.Load() {
				return errNotYet
			}
			if s.mu.Lock(); strings.HasPrefix(msg.UUID, "a-") {
				applied = append(applied, msg.UUID)
			}
			s.mu.Unlock()
			return nil
		})
		s.awaitRows("done", 155)
		s.awaitRows("blocked", 49)
		s.eventually("it has further rounds", func() bool { return s.runsOf("a-150") > 4 })
		mended.Store(true)
		s.awaitRows("done", 205)
		s.mu.Lock()
		defer s.mu.Unlock()
		require.Equal(testkit.Promise(t), series("a", 0, 200), applied)
	})
}

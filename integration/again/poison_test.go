package again_test

import (
	"fmt"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAPoisonCopyIsSentOnceAcrossAnUpgradeOrARollback(t *testing.T) {
	t.Parallel()
	for _, linked := range []bool{false, true} {
		t.Run(fmt.Sprint("linked ", linked), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, 0)
			p := f.pipeline(watermill.NopLogger{})
			f.onRouter(p, handlers.ConsumerConfig{}, func(msg *message.Message) error {
				next := msg.CopyWithContext()
				if _, again := inbox.ReplayedFromContext(msg.Context()); again != linked { // without the mark, it gets the id of release 0.9.0
					next.Metadata["topic_poisoned"] = f.Topic
				}
				return p.Publisher().Publish(f.FollowUps, next)
			})
			f.writeNumbers(1)
			f.awaitDone(1)
			f.handleAgain(1)
			require.Equal(testkit.Promise(t), []bool{linked},
				testkit.Column[bool](t, f.db, "select metadata ? 'millrace_poisoned_id' from millrace.outbox where topic = 'invoices'"))
		})
	}
}

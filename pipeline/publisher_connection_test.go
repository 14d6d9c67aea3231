package pipeline_test

import (
	"strconv"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// cutFirst ends the connections of the first n inserts into the outbox, at the trigger's time.
func (s *sender) cutFirst(n int, when string) {
	testkit.Exec(s.t, s.db, `create sequence cuts;
		create function cut() returns trigger language plpgsql as $$ begin
			if nextval('public.cuts') <= `+strconv.Itoa(n)+` then perform pg_terminate_backend(pg_backend_pid()), pg_sleep(10); end if;
			return null;
		end $$;
		create constraint trigger cut after insert on millrace.outbox `+when+` for each row execute function cut()`)
}

func TestPublisherOutlastsAConnectionThatIsLostBeforeCommit(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	s.cutFirst(1, "initially immediate")
	s.publish("orders", message.NewMessage("1", []byte("a")))
	require.Equal(t, []string{"a"}, s.payloads())
	require.Empty(t, s.log.Captured()[watermill.ErrorLogLevel])
}

func TestPublisherRepeatsNoEventThatMayHaveCommitted(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	s.cutFirst(1, "initially deferred")
	require.ErrorIs(t, s.Publisher().Publish("orders", message.NewMessage("1", []byte("a"))), outbox.ErrOutcomeUnknown)
	require.Empty(t, s.payloads())
}

func TestPublisherGivesUpAfterThreeLostConnections(t *testing.T) {
	t.Parallel()
	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	s.cutFirst(3, "initially immediate")
	require.Error(t, s.Publisher().Publish("orders", message.NewMessage("1", []byte("a"))))
	require.Empty(t, s.payloads())
}

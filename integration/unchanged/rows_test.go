package unchanged_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// refuseRows makes the inbox refuse the rows of the events that are like the pattern, until allow is called.
func (s *service) refuseRows(pattern string) (allow func()) {
	testkit.Exec(s.t, s.db, `create table refused (pattern text);
		create function refuse() returns trigger language plpgsql as $$ begin
			if new.state = 'done' and exists (select from public.refused where new.event_id like pattern) then raise 'refused'; end if;
			return new;
		end $$;
		create trigger refuse before insert on millrace.inbox for each row execute function refuse()`)
	testkit.Exec(s.t, s.db, "insert into refused values ($1)", pattern)
	return func() { testkit.Exec(s.t, s.db, "delete from refused") }
}

func (s *service) awaitError(part string) {
	s.t.Helper()
	s.eventually("the log says: "+part, func() bool { return strings.Contains(s.errors(), part) })
}

func TestAnEventIsParkedOnlyAfterTheRowsBeforeIt(t *testing.T) {
	t.Parallel()
	s := newService(t, "postgres")
	s.backlog(series("a", 0, 202)...)
	allow := s.refuseRows("a-200")
	var runs atomic.Int32
	s.startNoting(handlers.ConsumerConfig{}, func(msg *message.Message) error {
		if runs.Add(1) == 202 {
			return event.Permanent(errNotYet)
		}
		return nil
	})
	s.awaitError("its inbox row cannot be written")
	testkit.Never(t, func() bool { return s.rows("dead") > 0 }, 300*time.Millisecond, tick, "the later event has its row first")
	allow()
	s.awaitRows("dead", 1)
	require.Equal(t, 201, s.rows("done"))
}

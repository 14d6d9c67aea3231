package forwarder_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAPauseHoldsTheEventsOfTheReadThatFindsIt(t *testing.T) {
	t.Parallel()
	db, wire := testkit.Migrated(t), &recorder{}
	run(t, db, wire, quick())
	obeyed(t, db)
	// The event commits with the pause, so one read finds both.
	testkit.Exec(t, db, `
		create function write_event() returns trigger language plpgsql as $$ begin
			insert into millrace.outbox (event_id, topic) values ('held', 'orders'); return null; end $$;
		create trigger write_event after insert on millrace.outbox_pause for each row execute function write_event()`)
	o := operator(t, db)
	require.NoError(t, o.Pause(t.Context(), topicPaused("orders"), false))
	obeyed(t, db)
	require.Empty(t, only(wire.ids(), "held"))

	require.NoError(t, o.Resume(t.Context(), topicPaused("orders"), false))
	settled(t, db)
	require.Contains(t, wire.ids(), "held")
}

//go:build gate

package calls_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestShutdownWaitsForTheRecordOfAFormerHolder(t *testing.T) {
	t.Parallel()
	s := newSystem(t)
	testkit.Exec(t, s.db, `create sequence tries; grant all on tries to public;
		create function fail_twice() returns trigger language plpgsql as $$ begin
			if nextval('tries') <= 2 then raise disk_full; end if; return new; end $$;
		create trigger fail_twice before update on millrace.external_effect for each row execute function fail_twice()`)
	p, entered, answers := slowProvider()
	ctx, lose := context.WithCancel(t.Context())
	process := s.start(handlers.ConsumerConfig{}, p.route())
	process.deliverUntil(ctx)
	testkit.Receive(t, entered)
	lose()
	answers <- nil
	process.stop()
	assert.Equal(t, 1, s.count("millrace.external_effect where state = 'done'"))
	assert.Zero(t, s.count("millrace.inbox_call"))
}

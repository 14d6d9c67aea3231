package middleware_test

import (
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/repetition"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
)

func failingForGood(*message.Message) error { return event.Permanent(errFailed) }

func TestARoleThatMayNotPublishStoresADeadLetterWithoutItsRecord(t *testing.T) {
	t.Parallel()
	for _, driver := range []string{"postgres", "pgx"} {
		r, logger := newRig(t), &testkit.Log{}
		db := testkit.Open(t, driver, testkit.As(t, r.dsn, migrations.Consumer))
		dead := middleware.DeadLetter{DB: db, Consumer: "billing", Publisher: r.outbox, Logger: logger}.Middleware
		require.NoError(t, deliverOnce(t.Context(), failingForGood, dead))
		require.Len(t, r.dead(), 1)
		require.Empty(t, r.published())
		require.Len(t, logger.Errors("Cannot copy a dead letter.*--writer.*migrate grants"), 1)
	}
}

func TestARecordThatIsRefusedForLongDoesNotRepeatAPermanentError(t *testing.T) {
	t.Cleanup(repetition.SetPatience(time.Nanosecond))
	r, logger := newRig(t), &testkit.Log{}
	testkit.Exec(t, r.db, "alter table millrace.outbox add constraint broken check (topic <> 'orders.dlq')")
	dead := middleware.DeadLetter{DB: r.db, Consumer: "billing", Publisher: r.outbox, Logger: logger}.Middleware
	require.Error(t, deliverOnce(t.Context(), failingForGood, dead))
	require.Empty(t, r.dead())
	require.NoError(t, deliverOnce(t.Context(), failingForGood, dead))
	require.Len(t, r.dead(), 1)
	require.Len(t, logger.Errors("Cannot copy a dead letter.*broken"), 1)
}

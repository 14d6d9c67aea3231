//go:build gate

package alone_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
)

var withoutUpkeep = pipeline.Config{Broker: pipeline.Postgres, NoDeadLetterRecords: true, Upkeep: pipeline.UpkeepConfig{Mode: pipeline.UpkeepOff}}

// history has books handle two deposits for each of five accounts, twenty days ago.
func history(t *testing.T, handler func(context.Context, *sql.Tx, deposit) error) (*sql.DB, string) {
	db, dsn := newDatabase(t)
	p := open(t, dsn, withoutUpkeep)
	require.NoError(t, p.Consume("books", handlers.ConsumerConfig{}, deposited.On(handler)))
	write(t, p, 5, 1, 2)
	stop := testkit.Run(t, p)
	await(t, db, "(select count(*) from millrace.inbox) = 10 and (select count(*) from millrace.outbox_receipt) = 10")
	stop()
	testkit.Exec(t, db, `update millrace.outbox set created_at = created_at - interval '20 days';
		update millrace.outbox_log set at = at - interval '20 days', written_until = written_until - interval '20 days';
		update millrace.outbox_receipt_batch set sent_at = sent_at - interval '20 days'`)
	return db, dsn
}

// upkeep requires a balanced reconciliation, and returns how many events are left after retention.
func upkeep(t *testing.T, db *sql.DB) int {
	l, err := ledger.New(db, ledger.Config{}, nil)
	require.NoError(t, err)
	report, err := l.Run(t.Context())
	require.NoError(t, err)
	require.True(t, report.Balanced, "%+v", report)
	cleaner, err := retention.NewCleaner(db, retention.Config{}, nil)
	require.NoError(t, err)
	for range 2 { // the second pass deletes the rows of the log
		_, err = cleaner.Clean(t.Context())
		require.NoError(t, err)
	}
	return testkit.Scan[int](t, db, "select count(*) from millrace.outbox")
}

// addMails runs a further consumer until it has handled a third deposit. It returns that consumer's deposits, and the log.
func addMails(t *testing.T, db *sql.DB, dsn string, config handlers.ConsumerConfig) ([]int, *watermill.CaptureLoggerAdapter) {
	log := watermill.NewCaptureLogger()
	p, err := pipeline.Open(t.Context(), dsn, withoutUpkeep, log)
	require.NoError(t, err)
	require.NoError(t, p.Consume("mails", config, deposited.On(book("mails"))))
	stop := testkit.Run(t, p)
	<-p.Running()
	write(t, p, 1, 3, 3)
	await(t, db, "lag = 0 and exists (select from entry where n = 3) from millrace.inbox_lag where consumer = 'mails'")
	stop()
	require.NoError(t, p.Close())
	return testkit.Column[int](t, db, "select n from entry where consumer = 'mails'"), log
}

func TestALaterConsumerCanStartNow(t *testing.T) {
	t.Parallel()
	db, dsn := history(t, book("books"))
	got, _ := addMails(t, db, dsn, handlers.ConsumerConfig{StartNewest: true})
	require.Equal(testkit.Promise(t), []int{3}, got)
	require.Equal(t, 1, upkeep(t, db), "the past does not wait for it")
}

// leftover returns a database in which retention has kept only the event of a dead letter.
func leftover(t *testing.T) (*sql.DB, string) {
	db, dsn := history(t, func(_ context.Context, _ *sql.Tx, d deposit) error {
		if d == (deposit{2, 1}) {
			return event.Permanent(errors.New("no such account"))
		}
		return nil
	})
	require.Equal(t, 1, upkeep(t, db))
	return db, dsn
}

func TestALaterConsumerOwesNoLeftoverBeforeALongGap(t *testing.T) {
	t.Parallel()
	db, dsn := leftover(t)
	testkit.Exec(t, db, `insert into millrace.outbox_log (topic, first, events, bytes, event_ids, at, written_until)
		select topic, 50000, 1, 1, '{deleted}', max(at) + interval '1 day', max(at) + interval '1 day' from millrace.outbox_log group by topic;
		update millrace.inbox_cursor set next = 50001`)

	got, _ := addMails(t, db, dsn, handlers.ConsumerConfig{})
	require.Equal(testkit.Promise(t), []int{3}, got)
	testkit.Exec(t, db, "update millrace.inbox set state = 'discarded' where state = 'dead'")
	require.Equal(t, 1, upkeep(t, db), "the leftover does not wait for it")
}

func TestALaterConsumerGetsNoLeftoversOfRelease050(t *testing.T) {
	t.Parallel()
	db, dsn := leftover(t)
	for testkit.Scan[int](t, db, "select max(version_id) from millrace.schema_version") > 38 { // only what 0.5.0 stores remains
		require.NoError(t, migrations.Down(t.Context(), db, migrations.Config{}))
	}
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))

	got, log := addMails(t, db, dsn, handlers.ConsumerConfig{})
	require.Equal(testkit.Promise(t), []int{3}, got)
	var lines []string
	for _, line := range log.Captured()[watermill.InfoLogLevel] {
		lines = append(lines, line.Msg)
	}
	require.Contains(t, lines, "A new consumer begins with an incomplete past, because retention has deleted earlier events")
	require.Equal(t, 2, upkeep(t, db))
	testkit.Exec(t, db, "update millrace.inbox set state = 'discarded' where state = 'dead'")
	require.Equal(t, 1, upkeep(t, db), "the leftover does not wait for it")
}

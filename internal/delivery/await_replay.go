package delivery

// A replayed event blocks its key until it is handled. Usually a later event of that key is then stored behind it, and other keys overtake
// both. But under Rules.AwaitsReplays, a partition keeps its order. So the later event waits in its partition instead. A caller with
// that rule must keep the wait short: it gives a replayed event up again if that fails.

import (
	_ "embed"
	"errors"

	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

//go:embed sql/replay_runs.sql
var replayRunsSQL string

// awaitReplay waits while a replay blocks the event's key, if the event must keep its place. failed is the error of its round. Call it
// before the event is settled, which then finds the key free.
func (s *Settler) awaitReplay(d *Delivery, failed error) error {
	if !s.rules.AwaitsReplays || !errors.Is(failed, inbox.ErrBlocked) {
		return nil
	}
	d.suspendAdmission() // the crash guard may have to run the replayed event alone
	wait := s.waits.Wait(d.ForHealth())
	defer wait.End()
	untilStop, cancel := untilStopping(d.Context(), d.Stop)
	defer cancel()
	for polls := 1; ; polls++ {
		runs, err := s.replayRuns(d)
		if err != nil {
			return failure.Infrastructure("ask for a replay", err)
		}
		if !runs {
			break
		}
		if backoff.Sleep(untilStop, backoff.Doubled(polls, minFollowersPause, maxFollowersPause)) != nil {
			return ErrStopping
		}
	}
	return s.admitAgain(d)
}

func (s *Settler) replayRuns(d *Delivery) (runs bool, err error) {
	permit := d.TakeStatementPermit()
	defer permit.Give()
	ctx, cancel := postgres.Settling(d.Context())
	defer cancel()
	record := d.event.Delivery
	err = postgres.QueryRow(ctx, s.DB, postgres.Statement(replayRunsSQL, s.Schema), d.event.Consumer, record.Topic, columns.WaitHash(record.Key)).Scan(&runs)
	return runs, err
}

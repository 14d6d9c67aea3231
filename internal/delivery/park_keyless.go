package delivery

import (
	_ "embed"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

//go:embed sql/followers_run.sql
var followersRunSQL string

// awaitRefillFollowers keeps an event without a key in its partition, while the inbox delivers those that have waited behind a refill.
// They come from all partitions, but run one after the other. If new events kept joining them, a busy topic would never catch up.
func (s *Settler) awaitRefillFollowers(d *Delivery) error {
	e := d.event
	if e.Delivery.Key != nil {
		return nil
	}
	defer s.waits.Wait(d.watched()).End()
	waiting, stop := untilStopping(d.ctx, nil)
	defer stop()
	for polls := 1; ; polls++ {
		var run bool
		ctx, cancel := postgres.Settling(d.ctx)
		err := postgres.QueryRow(ctx, s.DB, postgres.Statement(followersRunSQL, s.Schema), e.Consumer, e.Delivery.Topic, columns.WaitHash(nil)).Scan(&run)
		cancel()
		switch {
		case err != nil:
			return failure.Infrastructure("ask for the events behind a refill", err)
		case !run:
			return nil
		case backoff.Sleep(waiting, backoff.Doubled(polls, 10*time.Millisecond, time.Second)) != nil:
			return errStopping
		}
	}
}

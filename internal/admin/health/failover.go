package health

import (
	"context"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	standbySQL = `select {{has_standby}}, current_setting('synchronous_standby_names')`

	// standbyPatience is how long a synchronous standby may take to confirm a commit.
	standbyPatience = 3 * time.Second
)

func (e *examination) failover(ctx context.Context) Result {
	var awaited bool
	var names string
	e.row(ctx, standbySQL)(&awaited, &names)
	if awaited {
		return e.tryStandby(ctx, names)
	}
	var connected int
	if e.row(ctx, e.file("failover"))(&connected); connected > 0 {
		return warning("commits wait for none of %d standbys, so promoting one can lose events and effects: if you fail over to them, set synchronous_standby_names and synchronous_commit=on", connected)
	}
	return ok("no standby is connected")
}

// tryStandby commits a transaction that changes no row. pg_stat_replication would not do: it hides a standby's state from most roles,
// and still lists a standby that is frozen or cut off.
func (e *examination) tryStandby(ctx context.Context, names string) Result {
	conn, err := e.DB.Conn(ctx) // a slow login must not count against the standby
	if err != nil {
		return e.skip(ctx, err)
	}
	defer conn.Close()
	waiting, cancel := context.WithTimeout(ctx, standbyPatience)
	defer cancel()
	_, err = postgres.AwaitStandby(waiting, conn, e.config.Schema, "")
	switch err = postgres.Confirmed(waiting, err); {
	case err == nil:
		return ok("commits wait for a synchronous standby")
	case waiting.Err() == nil, ctx.Err() != nil:
		return e.skip(ctx, err)
	}
	return failed("the synchronous standby (%s) has not confirmed a commit within %s, so writers, relays and consumers wait: "+
		"start or reconnect it. To continue without its protection, empty synchronous_standby_names", names, standbyPatience)
}

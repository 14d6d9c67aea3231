package doctor

import (
	"context"
	_ "embed"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/failover.sql
var failoverSQL string

const (
	failoverCheck = "postgres.failover"
	standbySQL    = `select {{has_standby}}, current_setting('synchronous_standby_names')`

	// standbyPatience is how long a synchronous standby may take to confirm a commit.
	standbyPatience = 3 * time.Second
)

var failover = subject{
	names: []string{failoverCheck},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		var awaited bool
		var names string
		if err := e.DB.QueryRowContext(ctx, e.sql(standbySQL)).Scan(&awaited, &names); err != nil {
			return nil, err
		}
		if awaited {
			return e.tryStandby(ctx, names)
		}
		var connected int
		switch err := e.DB.QueryRowContext(ctx, failoverSQL).Scan(&connected); {
		case err != nil:
			return nil, err
		case connected > 0:
			return []Check{warning(failoverCheck, "commits wait for none of %d standbys, so promoting one can lose events and effects: if you fail over to them, set synchronous_standby_names and synchronous_commit=on", connected)}, nil
		}
		return []Check{ok(failoverCheck, "no standby is connected")}, nil
	},
}

// tryStandby commits a transaction that changes no row. pg_stat_replication would not do: it hides a standby's state from most roles,
// and still lists a standby that is frozen or cut off.
func (e *examination) tryStandby(ctx context.Context, names string) ([]Check, error) {
	conn, err := e.DB.Conn(ctx) // a slow login must not count against the standby
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	waiting, cancel := context.WithTimeout(ctx, standbyPatience)
	defer cancel()
	_, err = postgres.AwaitStandby(waiting, conn, e.config.Schema, "")
	switch err = postgres.Confirmed(waiting, err); {
	case err == nil:
		return []Check{ok(failoverCheck, "commits wait for a synchronous standby")}, nil
	case waiting.Err() == nil, ctx.Err() != nil:
		return nil, err
	}
	return []Check{failed(failoverCheck, "the synchronous standby (%s) has not confirmed a commit within %s, so writers, relays and consumers wait: "+
		"start or reconnect it. To continue without its protection, empty synchronous_standby_names", names, standbyPatience)}, nil
}

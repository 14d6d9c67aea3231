package pipeline

import (
	"context"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/outage"
)

var hookFails = outage.Lines{
	Begins: "No further connection to the database can open; trying again until BeforeConnect works",
	Lasts:  "BeforeConnect still fails",
	Ends:   "BeforeConnect works again",
}

// loggedHook guards the user's BeforeConnect, which may be nil, and logs its outages. Nothing else would name a hook that hangs,
// because most callers stop waiting for their connection earlier.
func loggedHook(hook postgres.BeforeConnect, logger watermill.LoggerAdapter) postgres.BeforeConnect {
	if hook == nil {
		return nil
	}
	guarded := postgres.Guarded("BeforeConnect", logger, hook)
	var log outage.Log
	var successes atomic.Int64
	return func(ctx context.Context, config *pgx.ConnConfig) error {
		earlier := successes.Load()
		err := guarded(ctx, config)
		switch {
		case err == nil:
			successes.Add(1)
			log.Ended(logger, hookFails, nil)
		case earlier == 0: // Open returns the error
		case earlier == successes.Load() && ctx.Err() == nil: // a call that hangs can outlast its outage
			log.Failed(logger, hookFails, err, nil)
		}
		return err
	}
}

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
	var worked atomic.Bool // until then, Open returns the error
	return func(ctx context.Context, config *pgx.ConnConfig) error {
		err := guarded(ctx, config)
		if err == nil {
			worked.Store(true)
		}
		if worked.Load() && ctx.Err() == nil {
			log.Note(logger, hookFails, err)
		}
		return err
	}
}

package setup

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/outage"
)

//go:embed sql/reused.sql
var reusedSQL string

// loggedSQL lists those of the topics $1 whose events go to the log.
const loggedSQL = `select concat(string_agg(distinct topic, ', ')) from unnest($1::text[]) topic where {{schema}}.log_end(topic) > 0`

// stallInterval is the time between two searches for a stall that no Health has asked for.
const stallInterval = time.Minute

var (
	stallLines = outage.Lines{
		Begins: "Events do not arrive, although no statement fails",
		Lasts:  "Events still do not arrive",
		Ends:   "Events can arrive again",
	}
	errOldReceipts = errors.New("unsent events count as sent, because the outbox was truncated with RESTART IDENTITY and its receipts were not: " +
		"delete the rows of outbox_receipt_batch from before that, and restart the relays")
)

// Stall looks for a mistake that stops events although no statement fails, such as a consumer on the wrong broker. It logs and returns
// that mistake, or returns the database's error if the search fails. Stall writes nothing, and Fault does not report what it finds.
func (c *Check) Stall(ctx context.Context, on postgres.Querier) error {
	stall, err := c.findStall(ctx, on)
	if err != nil {
		return c.UnlessRefused(err)
	}
	c.stalls.Note(c.logger, stallLines, stall)
	return stall
}

func (c *Check) findStall(ctx context.Context, on postgres.Querier) (stall, err error) {
	uses := c.uses()
	if uses.Relay { // it does not start for the wrong broker
		var behind, reused bool
		switch err := postgres.QueryRow(ctx, on, postgres.Statement(reusedSQL, c.schema)).Scan(&behind, &reused); {
		case err != nil:
			return nil, err
		case behind:
			return fmt.Errorf("the outbox hands out positions that are in use: %s", postgres.RenewalStep(c.schema)), nil
		case reused:
			return errOldReceipts, nil
		}
		return nil, nil
	}
	if !uses.Outside || !uses.Consumer {
		return nil, nil
	}
	if inUse, err := eventlog.InUse(ctx, on, c.schema); err != nil || !inUse {
		return nil, err
	}
	var logged string // the other topics may come from other services
	err = postgres.QueryRow(ctx, on, postgres.Statement(loggedSQL, c.schema), pq.Array(c.router.Load().Topics())).Scan(&logged)
	if err != nil || logged == "" {
		return nil, err
	}
	return fmt.Errorf("%w: the consumers read another broker, but PostgreSQL is the broker of this outbox, and has the events of %s: set the broker to postgres",
		eventlog.ErrOtherBroker, logged), nil
}

// lookForStall is Stall on the pool, for a short time.
func (c *Check) lookForStall(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	_ = c.Stall(ctx, c.db) // Stall logs what it finds, and others report an unavailable database
}

package admin

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/ledger"
)

// This file has what refills and repairs share.

func (c *Client) query(statement string) string {
	return postgres.Statement(statement, c.config.Schema)
}

func (c *Client) fromPrimary(ctx context.Context, into any, statement string, args ...any) error {
	return reconciliation.Read(ctx, c.db, reconciliation.PagePlanning, into, c.query(statement), args...)
}

func (c *Client) progress(p ledger.Progress) {
	if c.config.Ledger.OnProgress != nil {
		guard.Hook(c.logger, "OnProgress", logkeys.Event{}, func() { c.config.Ledger.OnProgress(p) })
	}
}

func (c *Client) partitions(ctx context.Context, topics []string) ([]reconciliation.Extent, error) {
	client, err := c.config.Ledger.Connection.NewClient(c.logger)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return reconciliation.Extents(ctx, ask.Kafka(client), topics...)
}

const findRunSQL = `select id::text, state from {{schema}}.ledger_run where coalesce(id = nullif($1::text, '')::uuid, state = 'done') order by watermark desc limit 1`

type foundRun struct{ id, state string }

// findRun returns the run with the id, or without one the newest that is done.
func (c *Client) findRun(ctx context.Context, id string) (run foundRun, err error) {
	if id != "" {
		parsed, err := uuid.Parse(id)
		if err != nil {
			return run, fmt.Errorf("run %q: %w", id, reconciliation.ErrNotFound)
		}
		id = parsed.String()
	}
	err = postgres.QueryRow(ctx, c.db, c.query(findRunSQL), id).Scan(&run.id, &run.state)
	if errors.Is(err, sql.ErrNoRows) {
		err = fmt.Errorf("run %q: %w", id, reconciliation.ErrNotFound)
	}
	return run, err
}

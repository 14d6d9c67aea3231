package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/ledger"
)

// This file has what refills and repairs share.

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

func validateEventIDs(ids []string) error {
	var errs []error
	for _, id := range ids {
		if err := naming.ValidateID(id); err != nil {
			errs = append(errs, fmt.Errorf("EventIDs: %w", err))
		}
	}
	return errors.Join(errs...)
}

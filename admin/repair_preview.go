package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/ledger"
)

// namedPassed is how many passed events a warning names.
const namedPassed = 10

// warnOfRepair says which events a repair leaves out, and whether its publisher would move keys.
func (c *Client) warnOfRepair(ctx context.Context, publisher ledger.Publisher, request RepairRequest, p *Preview[RepairReport]) error {
	plan := p.Report
	if checker, ok := publisher.(partitionerChecker); ok {
		var topics []string
		for _, e := range plan.Events {
			topics = append(topics, e.Topic)
		}
		placing, err := destination.Follow(ctx, c.db, c.config.Schema)
		if err == nil {
			p.Warnings, err = checker.CheckPartitioner(placing, topics...)
		}
		if err != nil {
			return fmt.Errorf("admin: preview repair: %w", err)
		}
	}
	if plan.AtRisk > 0 {
		p.Warnings = append(p.Warnings, "The repair leaves out "+prose.Count(plan.AtRisk, "event")+" near or past the end of a dedup window, "+
			"which could take effect twice. Give them to a consumer that lacks them with a refill. To send one anyway, name it, as with --event.")
	}
	if request.Override {
		p.Warnings = append(p.Warnings, "This also sends events that a newer one of their key has passed. They can bring back an old state.")
	}
	if plan.Passed > 0 {
		var names []string
		for _, e := range plan.PassedEvents[:min(len(plan.PassedEvents), namedPassed)] {
			names = append(names, e.EventID+" ("+e.Detail+")")
		}
		p.Warnings = append(p.Warnings, "The repair leaves out "+prose.Count(plan.Passed, "event")+" that a newer one of their key has passed, such as "+
			strings.Join(names, ", ")+". They could bring back an old state, and their findings stay open. "+
			"Handlers that add up amounts or compare versions need them: send them with --override (RepairRequest.Override).")
	}
	return nil
}

// confirmationOf returns the value that confirms a repair of the events.
func confirmationOf(events []*pickedEvent) string {
	var set confirmation.Set
	for _, e := range events {
		set.Add(e.ID)
	}
	return set.String()
}

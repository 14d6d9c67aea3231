package admin

import (
	"context"
	_ "embed"
)

//go:embed sql/refill_log.sql
var refillLogSQL string

// countDeleted notes how many events of a rebuild can be missing: the offsets in the cleaned part of a topic that have no event, and
// the same for the numbers of PostgreSQL's log. Any other broker numbers nothing, so its count stays unknown.
func (p *refillPlan) countDeleted(ctx context.Context, cleaned cleanedPart) error {
	if !p.request.New || len(p.request.Ranges) > 0 || cleaned.Until == nil {
		return nil
	}
	offsets := int64(0)
	for _, below := range cleaned.Below {
		offsets += below
	}
	logged, kept, err := p.countLog(ctx)
	if err != nil {
		return err
	}
	unplaced := p.left.Sent - p.left.Placed
	// Both differences are upper bounds. The first includes restored events, and the second those that were sent after the watermark.
	p.report.Deleted = max(0, offsets-p.left.Kept) + max(0, min(logged-kept-p.archivedUnplaced, logged-unplaced))
	if p.report.Deleted > 0 || unplaced > logged {
		p.report.DeletedBefore = new(cleaned.Until.UTC())
	}
	return nil
}

// countLog returns how many events the topic's log has ever had, and how many of them the outbox still has.
func (p *refillPlan) countLog(ctx context.Context) (logged, kept int64, err error) {
	for from := int64(0); ; {
		var page struct {
			Kept int64  `json:"kept"`
			Next *int64 `json:"next"`
			End  int64  `json:"end"`
		}
		if err := p.fromPrimary(ctx, &page, refillLogSQL, p.request.Topic, from, p.config.Ledger.PageSize); err != nil {
			return 0, 0, err
		}
		kept += page.Kept
		if page.Next == nil || *page.Next >= page.End {
			return page.End, kept, nil
		}
		from = *page.Next
	}
}

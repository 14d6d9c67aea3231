package admin

import (
	"context"
	"fmt"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/inspection"
)

// Correct replaces a failed event with another that has a changed payload. One transaction publishes the correction and closes the
// original as superseded, so you need no replay. The correction takes the place of a parked or blocked original in its key's order.
//
// The correction keeps the original's metadata, and names the original in event.CorrectsIDKey. Every consumer of the topic receives
// it. One that has handled the original skips it, and any other handles it instead. If this outbox does not write the topic, only
// this consumer's inbox gets the correction.
//
// Payloads appear neither in errors nor in the audit. If the payload is the original's, or its version is taken, the error has the
// kind Conflict.
func (c *Client) Correct(correction admintype.Correction) Change[admintype.Corrected] {
	change := ofOne(correction.Validate(), func(ctx context.Context, by inbox.By, dryRun bool) (admintype.Corrected, error) {
		return c.store.Correct(ctx, correction, by, dryRun)
	}, fmt.Sprintf("%#v", correction))
	change.explain = func(ctx context.Context, p *Preview[admintype.Corrected]) (err error) {
		p.Warnings, err = inspection.CorrectionWarnings(ctx, c.db, c.config.Schema, c.store, correction.Ref, p.Report)
		if err != nil { // the correction itself may need fewer privileges
			p.Warnings = append(p.Warnings, "Cannot check the event's other consumers: "+err.Error())
		}
		return ctx.Err()
	}
	return change
}

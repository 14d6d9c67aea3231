package inspection

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/views/calls"
)

// ReplayWarnings names the consumers that may never take the events of a replay.
func ReplayWarnings(ctx context.Context, db *sql.DB, schema string, plan inbox.ReplayPlan) []string {
	var consumers []string
	for _, part := range plan.Parts {
		if part.Refusal == "" {
			consumers = append(consumers, part.Consumer)
		}
	}
	return warnOfUndeclared(ctx, db, schema, consumers)
}

// RetryWarnings names the consumers that may never take the events of a retry.
func RetryWarnings(ctx context.Context, db *sql.DB, schema string, changes []inbox.Change) []string {
	var consumers []string
	for _, change := range changes {
		if change.Err == nil {
			consumers = append(consumers, change.Consumer)
		}
	}
	return warnOfUndeclared(ctx, db, schema, consumers)
}

func warnOfUndeclared(ctx context.Context, db *sql.DB, schema string, consumers []string) (warnings []string) {
	slices.Sort(consumers)
	for _, name := range slices.Compact(consumers) {
		switch declared, err := roster.IsDeclared(ctx, db, schema, name, ""); {
		case err != nil: // the repair itself may need fewer rights
			warnings = append(warnings, fmt.Sprintf("Cannot check whether consumer %s reads its inbox: %s", name, err))
		case !declared:
			warnings = append(warnings, roster.MayNotRead(name))
		}
	}
	return warnings
}

// CorrectionWarnings names the effects and calls that a correction of the event would repeat.
func CorrectionWarnings(ctx context.Context, db *sql.DB, schema string, store *inbox.Store, eventID string) (warnings []string, err error) {
	consumers, err := store.Consumers(ctx, eventID)
	if err != nil {
		return nil, err
	}
	for _, name := range consumers {
		switch row, err := store.Show(ctx, name, eventID); {
		case err != nil:
			return nil, err
		case row.TookEffect():
			warnings = append(warnings, name+" has handled the original, and will handle the correction too.")
		case row.CorrectedBy != "":
			warnings = append(warnings, "This event was corrected for "+name+", and every consumer receives that correction. "+
				"A second correction takes effect too.")
		}
	}
	made, err := calls.OfEvent(ctx, db, schema, "", eventID)
	for _, call := range made {
		warnings = append(warnings, call.CorrectionWarning())
	}
	return warnings, err
}

package inspection

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/inboxops"
	"github.com/millrace-go/millrace/internal/views/calls"
)

// ReplayWarnings names the consumers that may never take the events of a replay.
func ReplayWarnings(ctx context.Context, db *sql.DB, schema string, plan inboxops.ReplayPlan) []string {
	var consumers []string
	for _, part := range plan.Parts {
		if part.Refusal == "" {
			consumers = append(consumers, part.Consumer)
		}
	}
	return warnOfUndeclared(ctx, db, schema, consumers)
}

// RetryWarnings names the consumers that may never take the events of a retry.
func RetryWarnings(ctx context.Context, db *sql.DB, schema string, changes []inboxops.Change) []string {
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

// CorrectionWarnings says which consumers do not get the effect of a correction, and which calls it repeats. ref names the original.
func CorrectionWarnings(ctx context.Context, db *sql.DB, schema string, store *inboxops.Store, ref inbox.Ref, c inboxops.Corrected) (warnings []string, err error) {
	consumers, err := store.Consumers(ctx, ref.EventID)
	if err != nil {
		return nil, err
	}
	if c.InboxOnly {
		warnings = warnOfUndeclared(ctx, db, schema, []string{ref.Consumer})
	}
	unaffected := map[string]bool{}
	for _, name := range consumers {
		switch row, err := store.Show(ctx, name, ref.EventID); {
		case err != nil:
			return nil, err
		case name == ref.Consumer:
		case c.InboxOnly:
			unaffected[name] = true
			if row.State == inbox.StateDead || row.State == inbox.StateParked {
				warnings = append(warnings, "The event has failed in "+name+" too, which needs a correction of its own.")
			}
		case row.TookEffect():
			unaffected[name] = true
			warnings = append(warnings, name+" has handled the original, and skips the correction.")
		case row.CorrectedBy != "":
			warnings = append(warnings, "This event was corrected for "+name+". In each consumer, only the first correction that succeeds takes effect.")
		}
	}
	if !c.InboxOnly {
		poisoned, err := warnOfPoisoned(ctx, db, schema, ref.EventID)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, poisoned...)
	}
	made, err := calls.OfEvent(ctx, db, schema, "", ref.EventID)
	for _, call := range made {
		if !unaffected[call.Consumer] {
			warnings = append(warnings, call.CorrectionWarning())
		}
	}
	return warnings, err
}

// warnOfPoisoned names each poison message of a corrected event. Its inbox row says done, because PoisonQueue acks.
func warnOfPoisoned(ctx context.Context, db *sql.DB, schema, eventID string) (warnings []string, err error) {
	history := History{EventID: eventID}
	err = history.readAllPoisonCopies(ctx, db, schema)
	for _, step := range history.Steps {
		if detail, ok := step.Detail.(map[string]any); ok && step.What == "poisoned" {
			warnings = append(warnings, fmt.Sprintf("A PoisonQueue has taken the original from handler %q, which therefore skips the correction. "+
				"Repair its message in %s.", detail["handler"], step.Topic))
		}
	}
	return warnings, err
}

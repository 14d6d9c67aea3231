package inspection

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

//go:embed sql/poison_copies.sql
var poisonCopiesSQL string

// maxPoisonCopies is how many of an event's last poison copies a history shows.
const maxPoisonCopies = 20

// ReadPoisonCopies adds a step for each poison copy of the event. Its inbox row says only done, because PoisonQueue acks.
func (r *History) ReadPoisonCopies(ctx context.Context, db postgres.Querier, schema string) error {
	if !postgres.IsText(r.EventID) {
		return nil
	}
	defer r.sort()
	statement := postgres.Statement(poisonCopiesSQL, cmp.Or(schema, postgres.DefaultSchema))
	return postgres.Each(ctx, db, statement, []any{r.EventID, header.CopyPrefix(r.EventID), maxPoisonCopies}, func(scan postgres.Scan) error {
		var (
			step                = Step{Source: "outbox", What: "requeued"}
			id, handler, reason string
			poisoned            bool
		)
		if err := scan(&id, &step.At, &step.Topic, &poisoned, &handler, &reason); err != nil {
			return err
		}
		detail := map[string]any{"copy_id": id}
		step.At, step.Detail, step.why = step.At.UTC(), detail, "as "+id
		if poisoned {
			step.What, detail["handler"], detail["error"] = "poisoned", handler, reason
			if reason != "" {
				step.why += fmt.Sprintf(", handler %s: %s", handler, reason)
			}
		}
		r.add(step)
		return nil
	})
}

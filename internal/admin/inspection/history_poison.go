package inspection

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

//go:embed sql/poison_copies.sql
var poisonCopiesSQL string

const derivedCopiesSQL = `select id_prefix from {{schema}}.outbox_copy where original = $1::text`

// maxPoisonCopies is how many of an event's last poison messages a history shows.
const maxPoisonCopies = 20

// readAllPoisonCopies includes the poison messages with derived ids, unless the role may not read outbox_copy.
func (r *History) readAllPoisonCopies(ctx context.Context, db *sql.DB, schema string) error {
	derived, err := collect[string](ctx, Search{DB: db, Schema: schema}, derivedCopiesSQL, r.EventID)
	if unlessForbidden(err) != nil {
		return err
	}
	return r.ReadPoisonCopies(ctx, db, schema, derived...)
}

// ReadPoisonCopies adds a step for each poison message of the event. Its inbox row says only done, because PoisonQueue acks.
// It finds a message with a derived id only by its prefix. In a peer, such a message appears among the events that this one has caused.
func (r *History) ReadPoisonCopies(ctx context.Context, db postgres.Querier, schema string, derived ...string) error {
	statement := postgres.Statement(poisonCopiesSQL, schema)
	prefixes := append(pq.StringArray{header.CopyPrefix(r.EventID)}, derived...)
	return postgres.Each(ctx, db, statement, []any{r.EventID, prefixes, maxPoisonCopies}, func(scan postgres.Scan) error {
		var (
			step                = Step{Source: "outbox", What: "requeued"}
			id, handler, reason string
			poisoned            bool
		)
		if err := scan(&id, &step.At, &step.Topic, &poisoned, &handler, &reason); err != nil {
			return err
		}
		detail := map[string]any{"copy_id": id}
		step.At, step.Detail, step.Why = step.At.UTC(), detail, "as "+id
		if poisoned {
			step.What, detail["handler"], detail["error"] = "poisoned", handler, reason
			if reason != "" {
				step.Why += fmt.Sprintf(", handler %s: %s", handler, reason)
			}
		}
		r.add(step)
		return nil
	})
}

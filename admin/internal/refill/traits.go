package refill

import (
	"context"
	_ "embed"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/first_finished.sql
	firstFinishedSQL string
	//go:embed sql/handled.sql
	handledSQL string
)

// Traits are the facts about a consumer that decide whether a refill is safe.
type Traits struct {
	Declared      bool       // its processes declare themselves, so they read the inbox
	FirstFinished *time.Time // nil if it has no finished row
}

// Traits reads the consumer's traits.
func (i Inbox) Traits(ctx context.Context) (t Traits, err error) {
	if t.Declared, err = roster.IsDeclared(ctx, i.DB, i.Schema, i.Consumer, i.Topic); err != nil {
		return t, err
	}
	err = postgres.QueryRow(ctx, i.DB, i.query(firstFinishedSQL), i.Consumer, i.Topic).Scan(&t.FirstFinished)
	return t, err
}

// Handled reports for each event whether it has taken effect.
func (i Inbox) Handled(ctx context.Context, ids []string) ([]bool, error) {
	return postgres.Collect(ctx, i.DB, func(is *bool) []any { return []any{is} }, i.query(handledSQL), i.Consumer, pq.StringArray(ids))
}

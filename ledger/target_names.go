package ledger

import (
	"context"
	_ "embed"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/format/suggest"
)

//go:embed sql/target_names.sql
var targetNamesSQL string

// checkTargets warns of each target that compares nothing because of a misspelt name. The run continues, because a consumer may
// start later. Retention can delete all events of a type, so a type is suspect only if the outbox has a similar one.
func (r *run) checkTargets(ctx context.Context) error {
	if len(r.config.Targets) == 0 {
		return nil
	}
	var known struct {
		Consumers []string `json:"consumers"`
		Types     []string `json:"types"`
	}
	if err := r.surveyByIndex(ctx, &known, targetNamesSQL); err != nil {
		return err
	}
	for _, t := range r.config.Targets {
		warn := func(kind, name, similar string) {
			err := fmt.Errorf("the database does not know the %s %q: check its spelling", kind, name)
			if similar != "" {
				err = fmt.Errorf("%w. Did you mean %q?", err, similar)
			}
			r.logger.Error("Warning: a target checks nothing", err, watermill.LogFields{"target": t.Name()})
		}
		if !slices.Contains(known.Consumers, t.Consumer()) {
			warn("consumer", t.Consumer(), suggest.Nearest(t.Consumer(), known.Consumers))
		}
		if similar := suggest.Nearest(t.AggregateType(), known.Types); similar != "" && !slices.Contains(known.Types, t.AggregateType()) {
			warn("aggregate type", t.AggregateType(), similar)
		}
	}
	return nil
}

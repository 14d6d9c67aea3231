package sending

import (
	"context"
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/reconciliation/incarnations"
)

//go:embed sql/recreated.sql
var recreatedSQL string

// Load returns the order of each topic, with the recreations that runs or this database's consumers have noticed. ids has the wanted
// topics with their present ids, or with "" where the caller has not asked Kafka.
func Load(ctx context.Context, db postgres.Querier, schema string, ids map[string]string) (map[string]Order, error) {
	orders := map[string]Order{}
	note := func(topic string, at time.Time) {
		orders[topic] = Order{recreated: append(orders[topic].recreated, at.UnixMicro())}
	}
	met, err := incarnations.Load(ctx, db, schema, ids)
	if err != nil {
		return nil, fmt.Errorf("topics of earlier runs: %w", err)
	}
	for n, incarnation := range met {
		followed := n+1 < len(met) && met[n+1].Topic == incarnation.Topic
		replaced := !incarnation.Again && !offsets.Anonymous(incarnation.ID) && !offsets.Anonymous(ids[incarnation.Topic])
		if followed || replaced {
			note(incarnation.Topic, incarnation.Until)
		}
	}
	topics := pq.StringArray(slices.Collect(maps.Keys(ids)))
	err = postgres.Each(ctx, db, postgres.Statement(recreatedSQL, schema), []any{topics}, func(scan postgres.Scan) error {
		var topic string
		var at time.Time
		if err := scan(&topic, &at); err != nil {
			return err
		}
		note(topic, at)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("recreated topics: %w", err)
	}
	return orders, nil
}

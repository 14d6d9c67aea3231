package doctor

import (
	"context"
	"strings"

	"github.com/millrace-go/millrace/internal/database/eventlog"
)

var unconsumedTopics = subject{
	alone: true,
	names: []string{"consumer.topics"},
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "consumer.topics"
		topics, err := eventlog.UnconsumedTopics(ctx, e.DB, e.config.Schema)
		if err != nil {
			return nil, err
		}
		if len(topics) == 0 {
			return []Check{ok(name, "each topic with events has a consumer")}, nil
		}
		var named []string
		for _, topic := range topics[:min(len(topics), maxHolders)] {
			named = append(named, topic.String())
		}
		return []Check{warning(name, "topics without a consumer: %d, such as %s. %s", len(topics), strings.Join(named, ", "), eventlog.UnconsumedAdvice)}, nil
	},
}

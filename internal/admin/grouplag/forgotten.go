package grouplag

import (
	"context"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/suggest"
)

const forgottenSQL = `select consumer, topic from {{schema}}.inbox_consumer where gone`

// ForgetCommand returns the command that ends a topic's wait for a consumer. Without the topic, that command would also release the
// events of the topics that the consumer still reads.
func ForgetCommand(consumer, topic string) string {
	return "millrace retention forget " + suggest.ShellWord(consumer) + " --topic " + suggest.ShellWord(topic) + " --reason R"
}

// Forgotten has the topics for which an operator has forgotten a consumer. Kafka keeps the group's offsets of such a topic for days.
type Forgotten map[[2]string]bool

// Has reports whether the consumer is forgotten for the topic.
func (f Forgotten) Has(consumer, topic string) bool { return f[[2]string{consumer, topic}] }

// ReadForgotten leaves out a consumer that has returned to its topic.
func ReadForgotten(ctx context.Context, db postgres.Querier, schema string) (Forgotten, error) {
	forgotten := Forgotten{}
	err := postgres.Each(ctx, db, postgres.Statement(forgottenSQL, schema), nil, func(scan postgres.Scan) error {
		var consumer, topic string
		if err := scan(&consumer, &topic); err != nil {
			return err
		}
		forgotten[[2]string{consumer, topic}] = true
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list forgotten consumers: %w", err)
	}
	return forgotten, nil
}

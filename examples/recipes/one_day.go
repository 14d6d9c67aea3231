package recipes

import (
	"time"

	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
)

// KeepOneDay makes a pipeline keep events and the consumers' rows for a day. On Kafka, the topics must keep their records for less.
func KeepOneDay(config *pipeline.Config) {
	const day = 24 * time.Hour
	config.Upkeep.Retention = retention.Config{
		Outbox: day, Inbox: day, InboxDuplicates: day, ExternalEffects: day,
		ReplayHorizon: 4 * time.Hour,
	}
}

// Command shop-kafka runs package shop on Kafka. Create the topics of shop.Topics first.
package main

import (
	"database/sql"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/examples/brokers/shop"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/router"
)

func main() { shop.Main(newPipeline) }

func newPipeline(db *sql.DB, broker string, _ map[string][]string, c router.Config, logger watermill.LoggerAdapter) (*pipeline.Pipeline, error) {
	config := pipeline.Config{Brokers: []string{broker}, ConsumeOnly: c.ConsumeOnly, Forwarder: c.Forwarder}
	config.Subscriber.SessionTimeout = 6 * time.Second // a killed consumer is replaced soon
	return pipeline.New(db, config, logger)
}

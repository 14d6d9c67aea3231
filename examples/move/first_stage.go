package move

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/pipeline"
)

// Open opens the pipeline of a service that comes from Watermill. config names the broker.
func Open(ctx context.Context, databaseURL string, config pipeline.Config, logger watermill.LoggerAdapter) (*pipeline.Pipeline, error) {
	config.CloseTimeout = 5 * time.Second                  // a stop then fits into Kubernetes' 30 s
	config.Publisher.Partitioner = kafka.PartitionerSarama // keys stay on their partitions
	return pipeline.Open(ctx, databaseURL, config, logger)
}

// Run runs the pipeline until serve has returned, and then closes it. serve is the code that runs your routers and servers until its
// context ends, and waits for them. A failure of the pipeline also ends that context.
func Run(ctx context.Context, p *pipeline.Pipeline, serve func(context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- p.Run(context.WithoutCancel(ctx)); stop() }() // only Close or a failure ends it
	return errors.Join(serve(ctx), p.Close(), <-ended)                 // in this order
}

// TxPublisher replaces a publisher of watermill-sql on a transaction. Its Publisher is the pipeline's, or outbox.WithKeys around that.
type TxPublisher struct {
	message.Publisher
	Tx *sql.Tx
}

// Publish writes in the transaction. It attaches that to copies, so that the caller's messages stay usable after the commit.
func (p TxPublisher) Publish(topic string, messages ...*message.Message) error {
	copies := make([]*message.Message, len(messages))
	for i, msg := range messages {
		copies[i] = event.InTx(msg.Context(), msg.Copy(), p.Tx)
	}
	return p.Publisher.Publish(topic, copies...)
}

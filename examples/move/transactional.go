package move

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

// AddMixedHandlers gives bill the transaction, and leaves mail in at-least-once mode.
func AddMixedHandlers(
	p *pipeline.Pipeline, router *message.Router, poisonQueue, retry message.HandlerMiddleware, bill, mail message.NoPublishHandlerFunc,
) error {
	router.AddMiddleware(poisonQueue, retry, p.Middleware)
	billing, err := p.Subscriber("billing") // the same name, without NoTransaction
	if err != nil {
		return err
	}
	mailing, err := p.SubscriberWith("mailing", handlers.ConsumerConfig{NoTransaction: true})
	if err != nil {
		return err
	}
	router.AddConsumerHandler("bill", "orders", billing, bill)
	router.AddConsumerHandler("mail", "orders", mailing, mail)
	return nil
}

package middleware_test

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
)

// A returned message passes a decorator in its handler's transaction. With a pipeline, use its Middleware and its Publisher instead.
func ExampleReturnThrough() {
	db, drop := exampleDatabase()
	defer drop()
	events, _ := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	sign := message.MessageTransformPublisherDecorator(func(msg *message.Message) { msg.Metadata.Set("signed_by", "billing") })
	publisher, _ := sign(events)
	pubsub := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	router, _ := message.NewRouter(message.RouterConfig{}, nil)
	router.AddMiddleware(middleware.Dedup{DB: db}.Middleware)
	bill := router.AddHandler("bill", "orders", pubsub, "invoices", publisher, func(*message.Message) ([]*message.Message, error) {
		return []*message.Message{message.NewMessage(watermill.NewUUID(), []byte("invoice"))}, nil
	})

	bill.AddMiddleware(middleware.ReturnThrough(publisher)) // this one

	stop := start(router)
	_ = pubsub.Publish("orders", event.New("order.paid", nil))
	stop()
	var signer string
	_ = db.QueryRow("select metadata ->> 'signed_by' from millrace.outbox").Scan(&signer)
	fmt.Println("signed by", signer)
	// Output: signed by billing
}

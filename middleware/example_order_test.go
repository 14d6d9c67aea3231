package middleware_test

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
	wmmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/middleware"
)

func ExampleCheckOrder() {
	fmt.Println(middleware.CheckOrder(middleware.Dedup{}.Middleware, wmmiddleware.Retry{MaxRetries: 3}.Middleware))
	// Output: middleware 2 of 2: unsafe order of middleware: move Retry before Dedup or the pipeline's Middleware, because a retry in the transaction repeats the writes of the failed attempt
}

func ExampleIDFromUUID() {
	handle := middleware.IDFromUUID(func(msg *message.Message) ([]*message.Message, error) {
		fmt.Println(msg.Metadata.Get(event.IDKey))
		return nil, nil
	})
	_, _ = handle(message.NewMessage("4711-paid", nil))
	// Output: 4711-paid
}

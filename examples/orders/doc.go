// Package orders is a small order service built on Millrace. Each operation changes an order and writes its event in one
// transaction. Two consumers handle the events.
//
//	service := orders.NewService(db, publisher, outbox.Tables{}, "orders")
//	changed, err := service.Apply(ctx, operation) // committed with its event, or neither
//
// The command "millrace demo" runs this service, kills relays and counts the events that arrive. The service has no code for
// that.
//
//	go run ./cmd/app demo --from examples/orders/operations.jsonl --keep --state-dir /tmp/shop
//	go run ./cmd/app consume --topic orders --state-dir /tmp/shop --timeout 2s
//	go run ./cmd/app publish --topic parcels --from examples/orders/events.jsonl --state-dir /tmp/shop
//
// The last command only writes to the outbox. To create the topic parcels and send the events, run a relay:
//
//	MILLRACE_KAFKA_CREATE_TOPICS=true go run ./cmd/app run --state-dir /tmp/shop
//
// operations.jsonl has 1,000 requests, including declined cards, repeated requests, and concurrent changes to one order. One order has
// an unknown currency, which causes a dead letter. events.jsonl has 1,000 parcel events, and about half have no event_id. Both files
// come from "go run ./examples/orders/generate examples/orders".
package orders

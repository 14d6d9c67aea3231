// Package millrace adds a transactional outbox and an inbox on PostgreSQL to Watermill. An event exists only if its transaction
// commits, arrives in the order of its key, and takes effect once in your database.
//
// This package has no code. A service needs these:
//
//   - [github.com/millrace-go/millrace/pipeline] sends the events, and has the middleware and the subscribers for your router.
//   - [github.com/millrace-go/millrace/outbox] writes an event in your transaction.
//   - [github.com/millrace-go/millrace/event] gives a handler its transaction, and marks errors as permanent or delayed.
//   - [github.com/millrace-go/millrace/millracetest] tests the same code on a real PostgreSQL.
//
// # A service
//
// Publish in the transaction that changes your data, here with watermill-sql's publisher:
//
//	_, err := tx.ExecContext(ctx, "insert into orders values ($1)", order)
//	publisher, err := wsql.NewPublisher(tx, wsql.PublisherConfig{SchemaAdapter: outbox.SchemaAdapter{}}, nil)
//	msg := message.NewMessage(watermill.NewUUID(), []byte(order))
//	msg.Metadata.Set("partition_key", order) // the events of one key stay in order
//	err = publisher.Publish("orders", msg)
//
// Open a pipeline, add its middleware to your router, and run both. Without Kafka, set Broker to pipeline.Postgres instead of Brokers:
//
//	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{Brokers: brokers, CloseTimeout: 5 * time.Second}, logger)
//	billing, err := p.Subscriber("orders.billing")
//	router.AddMiddleware(p.Middleware)
//	router.AddConsumerHandler("bill", "orders", billing, bill)
//	ctx, stop := context.WithCancel(ctx)
//	ended := make(chan error, 1)
//	go func() { ended <- p.Run(context.WithoutCancel(ctx)); stop() }() // only Close or a failure ends it
//	err = errors.Join(router.Run(ctx), p.Close(), <-ended)             // close it after your routers and servers
//
// If watermill-kafka has written to your topics, also set Publisher.Partitioner to kafka.PartitionerSarama, so that keys stay on their
// partitions.
//
// Your handler writes through the transaction in its message's context, which commits once for each event:
//
//	func bill(msg *message.Message) error {
//		tx, _ := event.TxFromContext(msg.Context())
//		_, err := tx.ExecContext(msg.Context(), "insert into invoice values ($1)", string(msg.Payload))
//		return err
//	}
//
// To keep a handler as it is, set NoTransaction with the pipeline's SubscriberWith. Each event is then handled at least once, and later
// copies are dropped: see docs/guides/move-from-watermill.md.
//
// The whole program is examples/first. On your machine, "millrace dev --shards 1 -- go run ." starts a broker and a database with
// Millrace's tables, and sets DATABASE_URL and KAFKA_BROKER. On a server, "millrace migrate up --shards 1 --database-url URL" creates
// the tables, and you create each topic and its .dlq topic. The command is in cmd/app/millrace.
//
// # Which publisher
//
// All four ways write to the same outbox. docs/guides/write-events.md compares them.
//
//   - Keep watermill-sql's publisher on your transaction, with outbox.SchemaAdapter.
//   - Replace any other Watermill publisher by the pipeline's Publisher. Without a transaction, it commits by itself.
//   - Use the pipeline's Outbox where a missing transaction or a repeated id must be an error.
//   - In new code with typed payloads, publish a declaration of package handlers to that Outbox.
//
// # The other packages
//
// With [github.com/millrace-go/millrace/handlers], a new service declares typed events and needs no router. That package also calls
// other systems, sets timers, and publishes on a schedule. Package pgxtx writes and handles events in a pgx.Tx.
//
// For a broker such as NATS, use package router instead of pipeline. Packages middleware, inbox, forwarder and kafka are the parts of
// a pipeline. The remaining packages serve operators, as the command does.
package millrace

// These files use private parts of Go, PostgreSQL or other libraries, so an upgrade can break them:
//   - `internal/delivery/order/` reads the call stack, and the names and addresses of Watermill's middleware, to report misordered
//     middleware (ErrOrder), and roll back if Retry or PoisonQueue hides an error. A declared route without inner middleware is not
//     watched.
//   - `internal/format/envelope/open.go` reads the call stack for the publisher of Watermill's forwarder, to decide whether a payload is
//     an envelope, which names its own topic.
//   - `internal/database/postgres/pool_wait.go` reads the call stack for the pools of database/sql and pgx, to count no attempt for a
//     handler that waited for a connection.
//   - `internal/database/postgres/socket.go` reads fields of lib/pq's connection and of driver wrappers by reflection, to close the
//     socket of a call that hangs, and reach a wrapped pgx connection.
//   - `internal/delivery/stock_kafka.go` reads the context keys of Watermill's Kafka subscriber by reflection, to read a record's key,
//     partition, offset and time.
//   - `pgxtx/handler.go` reads a field of pgx.LargeObjects by reflection, to set that field to the handler's transaction.
//   - `internal/database/postgres/transaction_ended.go` and `internal/database/postgres/pgx.go` read error texts of lib/pq and of
//     pgx, and the order of two checks in sql.Tx.Stmt, to notice that a handler has ended its transaction, or left rows open.
//   - `internal/database/postgres/address.go`, `internal/database/postgres/peer_error.go` and `cmd/app/internal/command/connection.go`
//     read error texts of lib/pq and pgx, to explain a bad address or a failed login.
//   - `internal/delivery/error_text.go` reads the names of PostgreSQL's routines, to keep row data in a procedure's error out of logs.
//   - `internal/consumer/failure/kind.go` and `internal/database/postgres/sqlstate.go` read two such names, and the English context of an
//     error, to recognise a stale plan, a standby and a wait for a row.
//   - `middleware/foreign_middleware.go`, `internal/delivery/trace.go` and `internal/delivery/identify.go` read Watermill's names for a
//     subscriber's type and for the handlers of Requeuer and forwarder, to recognise a relay's batch, a Kafka record and those two
//     handlers.
//   - `internal/delivery/follow_up.go` reads Watermill's names for a publisher's type, to log a publisher that gets no returned messages.
//   - `router/router.go` reads an error text of go-redis, to accept that a shared client is closed already.
//   - `internal/base/followup/generated.go` reads the addresses of a message's UUID and event_id with package unsafe, to tell an id of
//     event.New from an id that you chose, for DeriveEventIDs.
//   - `internal/base/txcontext/delay.go` reads the context key that Watermill's delay publisher asks for, to obey delay.WithContext.
//   - `kafka/context_keys.go` reads the context keys that watermill-kafka's MessageKeyFromCtx and its siblings ask for, to answer them.
//   - `internal/database/nesting/handler.go` reads the call stack for your call of InTx, to log a second transaction in a handler once
//     for each calling line.
//
// These files have global state, and each variable's comment says who needs it:
//   - For the process: `internal/delivery/crash_guard.go`, `internal/consumer/repetition/repetition.go`,
//     `internal/delivery/stock_kafka.go`, `internal/database/nesting/handler.go`, `internal/transport/delivery_context.go`.
//   - For each *sql.DB: `inbox/effect_pool.go`, `internal/consumer/pause/pause.go`, `internal/database/postgres/pool_state.go`,
//     `internal/base/txcontext/scope.go`.
//   - For each handler's *sql.Tx: `internal/base/followup/followup.go`.

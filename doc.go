// Package millrace adds a transactional outbox and an inbox on PostgreSQL to Watermill. An event exists only if its transaction
// commits, arrives in the order of its key, and takes effect once in your database.
//
// This package has no code. A service needs these three:
//
//   - [github.com/millrace-go/millrace/handlers] declares events, and routes them to your functions.
//   - [github.com/millrace-go/millrace/pipeline] sends the events and runs your consumers, on PostgreSQL alone or with Kafka.
//   - [github.com/millrace-go/millrace/millracetest] tests the same code on a real PostgreSQL.
//
// # A service
//
// Declare each type of event once. The events of one aggregate, here an order, arrive in order:
//
//	var paid = handlers.Event[Payment]{
//		Topic: "orders", Type: "order.paid",
//		Aggregate: "order", AggregateID: func(p Payment) string { return p.Order },
//	}
//
// Open a pipeline, add your consumers, and run it. For Kafka, set Brokers instead of Broker, and create each topic and its .dlq topic:
//
//	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{Broker: pipeline.Postgres}, nil)
//	defer p.Close()
//	err = p.Consume("billing", handlers.ConsumerConfig{}, paid.On(bill)) // bill writes through the *sql.Tx that it gets
//	err = p.Run(ctx)
//
// Publish in the transaction that changes your data:
//
//	err := p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
//		if _, err := tx.ExecContext(ctx, "update orders set paid = true where id = $1", payment.Order); err != nil {
//			return err
//		}
//		return paid.Publish(ctx, p.Outbox(), payment)
//	})
//
// Package handlers also shows how to call another system, set a timer, and publish on a schedule.
//
// On your machine, "millrace dev --broker postgres -- go run ." starts a database with Millrace's tables, and sets DATABASE_URL.
// On a server, "millrace migrate up --database-url URL" creates the tables. The command is in cmd/app/millrace.
//
// # The other packages
//
// Package event marks a handler's errors as permanent or delayed, and adds metadata. Package outbox has JoinTx for code that has
// only a pool, and package pgxtx has the same for a pgx.Tx.
//
// For a broker such as NATS, use package router instead of pipeline. To keep your own Watermill router, use a pipeline's Middleware
// and Subscriber. Packages middleware, inbox, forwarder and kafka are the parts of a pipeline. The remaining packages serve operators,
// as the command does.
package millrace

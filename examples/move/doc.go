// Package move shows the move from plain Watermill to Millrace: see docs/guides/move-from-watermill.md.
//
// Open and AddMixedHandlers are the code of its two modes, and Service moves cqrs handlers on Kafka, with a pool of its own.
//
// Each folder moves only the outbox. It has one program twice, as "before" and "after". Compare them:
//
//	diff forwarder-pgx/before/shop.go forwarder-pgx/after/shop.go
//
// The programs with lib/pq start from the offset tables of watermill-sql v3, and those with pgx from the queue table of v4. All
// need a table orders (id text primary key), and "after" needs the migrations.
//
// The programs' tests are in integration/move, and also make the usual mistakes on purpose.
package move

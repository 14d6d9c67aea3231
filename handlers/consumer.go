package handlers

import (
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
)

// Registrar takes consumers. Write one function that adds yours to a Registrar, and call it with a pipeline.Pipeline in production
// and with a millracetest.Kit in tests. router.Router and router.Mounted are Registrars too. In code that
// production and tests share, begin a transaction with outbox.JoinTx(ctx, r.DB(), fn).
type Registrar interface {
	// Consume adds a consumer, whose routes take effect once for each event. Never rename a consumer: its name is its consumer
	// group and part of the inbox key.
	//
	// The consumer reads the topics of its routes. If this process has no route for an event's type, but another live process of
	// the consumer has, the event is parked for that process and blocks its key. Otherwise the event is skipped, and its inbox row
	// says so. A route that you add later gets skipped events only through ledger.RefillRequest.Skipped. An event without any type
	// becomes a dead letter. A route without a Type gets both kinds.
	//
	// In its handlers, outbox.InTx and pgxtx.Run join the handler's transaction. Events that they write inherit from the handled
	// event, and have the same ids if it is handled again after a restore: see InheritCause and DeriveEventIDs of middleware.Dedup.
	Consume(name string, config ConsumerConfig, routes ...Route) error

	// Outbox returns the publisher for Event.Publish.
	Outbox() *outbox.ContextPublisher

	// DB returns the pool of the consumers' transactions.
	DB() *sql.DB
}

// ConsumerConfig has the settings of one consumer. A zero field takes the value of the pipeline's or router's Config.
type ConsumerConfig struct {
	// Retry configures the retries within a delivery, and Park the later rounds. Each replaces the whole shared setting.
	//
	// A Call route has other defaults. It parks a failed call at once, unless Retry has MaxRetries. It has rounds for a day, unless Park
	// has MaxRounds. To turn its parking off, set Park to an empty middleware.Park. One with only Policy: inbox.Block is empty too.
	Retry *middleware.Retry
	Park  *middleware.Park

	// StartNewest makes a new consumer skip the events that were sent before it first runs. StartAt skips those before a time. Either
	// replaces the pipeline's start settings, and has no effect on a topic where the consumer has a cursor or an offset. Set at most
	// one. Package router refuses them: configure its subscribers instead. Default: a new consumer gets the past that the broker has kept without a gap.
	StartNewest bool
	StartAt     time.Time

	// HandlerTimeout bounds one attempt. In a Call route, the call and each transaction have this time.
	HandlerTimeout time.Duration

	// Parallelism is how many events the consumer handles at the same time in one process, over all its topics. Events of one key
	// still wait for each other. Outside package pipeline, it only limits what the subscriber delivers. Parked events may
	// use all of it. Without it, each topic's parked events have four workers, and borrow idle ones from Millrace's own subscribers.
	Parallelism int

	// RateLimit limits how often the consumer's handlers and calls run, in all its processes together. Default: no limit.
	RateLimit RateLimit

	// NoCircuitBreaker turns off the circuit breaker that each Call route has in each process: see
	// docs/guides/external-calls.md#when-a-call-fails. Set it if the route calls many systems, such as the webhooks of your customers.
	// Default: false.
	NoCircuitBreaker bool

	// IdempotencyKeyLifetime is how long the provider of a Call remembers an idempotency key. It counts from the first try whose outcome
	// is unknown, also during a pause. No try begins that could end after it: the event becomes a dead letter, and its call is listed as
	// unknown. A replay starts a new lifetime. It must be above HandlerTimeout, and does not apply to External.
	// Default: 23h50m, or no limit if Park has MaxRounds.
	IdempotencyKeyLifetime time.Duration

	// Batch is how many events may share one transaction, at most Parallelism. Set 1 to turn a shared Batch off.
	Batch int

	// Isolation is the level of the handlers' transactions. Without a shared setting, it is the database's default.
	Isolation inbox.Isolation

	// NoTransaction makes the result of SubscriberWith an ordinary Watermill subscriber that drops copies. Its handler gets no
	// transaction and needs no middleware. The inbox row is written after the ack, so the handler runs at least once.
	// SubscriberWith of package pipeline has the rules. You cannot combine NoTransaction with Consume, Batch, Isolation or Middleware.
	// Default: false.
	NoTransaction bool

	// DebeziumRouter takes id, type and payload from the records that Debezium's outbox router makes of another service's table.
	// See middleware.IDFromDebezium. Default: false. Records of Millrace's own outbox need no setting.
	DebeziumRouter bool

	// Middleware wraps the routes in each attempt, inside the transaction. It also sees the events that are skipped. With it, an
	// Event.OnSlice route gets one event at a time.
	Middleware []message.HandlerMiddleware
}

// RateLimit allows Events runs of a consumer's handlers and calls in each period Per. The zero value sets no limit.
//
// The runs begin at even gaps, about 5 % below the rate, and idle time earns no burst. Retries and replays count. Duplicates, skipped
// events and events that wait behind their key do not. Waiting uses up no attempt, time limit or connection. Each event has a
// transaction of its own, so an Event.OnSlice route gets one event at a time, and the consumer cannot have a Batch.
type RateLimit struct {
	Events int
	// Per is at most a day. Default: 1 s.
	Per time.Duration
}

// Validate returns an error that names every invalid field.
func (l RateLimit) Validate() error {
	var errs []error
	if l.Events < 0 || l.Events == 0 && l.Per != 0 {
		errs = append(errs, fmt.Errorf("RateLimit.Events: %d is too low: use at least 1", l.Events))
	}
	if l.Per < 0 || l.Per > 24*time.Hour {
		errs = append(errs, fmt.Errorf("RateLimit.Per: %s is not between 0 and 24h", l.Per))
	}
	return errors.Join(errs...)
}

package router

import (
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/middleware"
)

// Settings are the fields that [Config] and pipeline.Config share. Both embed it, so you set each field directly:
//
//	pipeline.Config{Brokers: brokers, CloseTimeout: 5 * time.Second}
type Settings struct {
	// Schema holds the tables of outbox and inbox. Default "millrace".
	Schema string

	// ConsumeOnly turns the relay off. Set it when other processes relay the events. Default: false.
	ConsumeOnly bool

	// Forwarder configures the relay. Its Outbox.Schema is ignored: set Schema.
	Forwarder forwarder.Config

	// Retry configures the first retries of a failed event. They run within the same delivery, and later events of its key wait.
	Retry middleware.Retry

	// Park configures further attempts after Retry gives up. The event waits in the inbox while other events continue, by default for
	// a day. Consumers with NoTransaction and chains of your own do not park by default.
	//
	// Set For in a ConsumerConfig rather than here. Here, it also makes consumers with NoTransaction park, which ends their order, and
	// it stops each chain of your own whose DeadLetter has no Park.
	Park middleware.Park

	// MaxCrashes is how many processes may die while they handle one event, before it becomes a dead letter. See
	// middleware.DeadLetter. Default 7.
	MaxCrashes int

	// NoPrepare keeps consumers from sending PREPARE and EXECUTE. See inbox.Config. Default: false.
	NoPrepare bool

	// Isolation is the level of the handlers' transactions. Default: the database's default.
	Isolation inbox.Isolation

	// HandlerTimeout bounds one attempt of a handler. It begins with the handler, after the wait for a connection or a batch. Default 30 s.
	HandlerTimeout time.Duration

	// Batch is how many events of a consumer may share one transaction, up to 60. In a batch, your handler may
	// run again because another event failed: see middleware.Dedup. Default: 0, each event has its own transaction.
	// Only events that the subscriber delivers at the same time can share a transaction: see Subscriber in pipeline.Config.
	Batch int

	// DeriveEventIDs replaces the id of event.New in a handler's follow-ups by one that is the same after a restore of the database.
	// See middleware.Dedup. Default: false; pipeline.Open, Consume and Middleware always set it.
	DeriveEventIDs bool

	// Middleware wraps the handler of every consumer. It runs in each attempt, inside the event's transaction, and before the
	// middleware that you give to a single consumer.
	Middleware []message.HandlerMiddleware

	// DeadLetterTopic receives a record of each dead letter. Default: the event's topic with the suffix ".dlq".
	DeadLetterTopic string

	// NoDeadLetterRecords turns those records off. The inbox still keeps each dead letter for a replay. Set it if nobody
	// reads them and you do not want to create their topics, or if your broker cannot take their ids, which can be longer than a UUID.
	NoDeadLetterRecords bool

	// ReplayInterval is the longest wait before a due parked event or a replayed dead letter reaches its handler. After each nack
	// the event waits longer, up to a minute. Default 1 s.
	ReplayInterval time.Duration

	// Tracer records writes through Outbox, sends, deliveries and attempts. It is the default of Forwarder.Tracer. The module
	// github.com/millrace-go/millrace/otel has one. Default: nil, nothing is recorded.
	Tracer event.Tracer

	// OnApplied is called after an event's effect is committed. OnDuplicate is called when an event is acknowledged because its
	// effect was committed earlier. These two hooks and the next three run on the message's goroutine. metrics.ConsumerCollector
	// has a method for each of them. In each call, the message's context ends after HandlerTimeout. A hook that ignores that counts
	// as a hanging handler.
	OnApplied   func(consumer string, msg *message.Message)
	OnDuplicate func(consumer string, msg *message.Message)

	// OnMismatched is called when an event has a known event_id but a different payload.
	OnMismatched func(consumer string, msg *message.Message)

	// OnRetried is called before each retry within a delivery, with the class of the failure. It runs after Retry.OnRetried.
	OnRetried func(consumer string, msg *message.Message, class string)

	// OnDisposed is called when an event is stored without taking effect: parked, blocked behind a parked event, or
	// dead-lettered.
	OnDisposed func(consumer string, msg *message.Message, d inbox.Disposition)

	// CloseTimeout is how long closing waits for handlers and for events in flight. Unfinished work then has its context
	// cancelled and is repeated after the next start. Closing waits 4.5 s more for a handler that ignores its context, but
	// that handler can no longer commit. After that, Run and Close return Watermill's "router close timeout". They also return an
	// error if a publisher or subscriber has not closed by then. Default 30 s.
	// Most of Watermill's subscribers do not wait: they cancel their handlers' contexts as soon as closing begins.
	//
	// A service's stop can wait that long three times, and 5 s fits into Kubernetes' 30 s. A kill during a stop only repeats work: see
	// docs/production/service.md#stop.
	CloseTimeout time.Duration
}

package event

import "github.com/ThreeDotsLabs/watermill/message"

// Tracer records the steps of events as spans. The module github.com/millrace-go/millrace/otel implements it for OpenTelemetry.
type Tracer interface {
	// StartStep is called when a step begins. It returns nil if it does not record the step. Otherwise end is called once, possibly
	// on another goroutine. Both calls delay the event, so they must not block. StartStep must be safe for concurrent use, and must
	// ignore kinds that it does not know.
	//
	// For StepWrite and StepDeliver, StartStep may set the metadata TraceparentKey and TracestateKey. For StepDeliver and
	// StepAttempt, it may add values to the message's context. It must change nothing else.
	//
	// If StartStep panics for a StepAttempt, that attempt fails. Any other panic of a Tracer is logged and changes nothing.
	StartStep(step Step, msg *message.Message) (end func(StepResult))
}

// StepKind names a step on an event's way.
type StepKind int

const (
	// StepWrite inserts the event into the outbox. The Tracer gets a copy of the message, and that copy is stored.
	StepWrite StepKind = iota + 1
	// StepSend lasts from the relay's call of the publisher until the broker's answer.
	StepSend
	// StepDeliver is one delivery to a consumer, with all its attempts.
	StepDeliver
	// StepAttempt is one attempt of a recorded delivery, including the commit of its effect.
	StepAttempt
)

// Step describes a step that begins.
type Step struct {
	Kind  StepKind
	Topic string
	// Consumer is set for StepDeliver and StepAttempt.
	Consumer string
	// System is "kafka" if Millrace knows that the step concerns Kafka, and otherwise empty.
	System string
}

// StepResult describes how a step ended.
type StepResult struct {
	// Outcome is "applied", "duplicate", "parked", "blocked", "dead" or "not_attempted". It is empty if none of these applies.
	Outcome string
	// ErrorClass is a short name for the failure. It is empty if the step did not fail.
	ErrorClass string
	// ErrorText describes the failure as the log does, without the row data of database errors. It may be empty.
	ErrorText string
	// Receipt is set after a StepSend, if the publisher reported a partition and an offset.
	Receipt *Receipt
}

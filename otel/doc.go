// Package otel records the way of each event as one OpenTelemetry trace: the transaction, the outbox, the relay, each attempt of
// each consumer, and the events that follow.
//
//	tracer := otel.NewTracer(otel.Config{})
//	p, err := pipeline.New(db, pipeline.Config{Brokers: brokers, Tracer: tracer}, logger)
//
// The context travels in the metadata traceparent and tracestate, as W3C Trace Context defines them. Spans never contain a
// payload. docs/guides/opentelemetry.md lists the spans and their attributes.
package otel

// Package parity tests that all ways to consume and to publish an event follow the same rules, and records where they differ.
//
// Each scenario runs through eight ways. Five are Event.On, the same with Batch, Event.OnSlice, handlers.Call and Router.Handle.
// Three have a plain Watermill router, with a pipeline's Middleware or with one of two chains of package middleware. One chain builds
// its subscribers, and the other has a pipeline's Subscriber.
// The tests use only the exported API, so a changed line is a change that users can see.
// The table runs on Kafka, and with PostgreSQL as the broker. A third chain, on watermill-kafka, runs the scenarios that need no DeadLetter.
// A consumer with NoTransaction runs those that need neither a transaction nor routes.
// Middleware and NoTransaction run the outcomes again with Types.
// publishing_test.go has a second table, with each way in which a handler can publish.
//
//	go test -tags gate ./integration/parity
//	go test -tags gate ./integration/parity -run 'TestParity/retry$/OnSlice'
//
// Begin with parity_test.go, which explains the lines of the table.
package parity

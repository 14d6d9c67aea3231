// Package year plays the life of an installation: seeded histories of what teams do, on PostgreSQL and the built-in broker.
//
// Some faults need several ordinary changes to meet: a deploy, an expiry and a pass of retention, weeks apart. So the package moves
// clock() and expires records itself. Services run only within a step, until their work is done, so the clock can jump between steps.
//
// A shop writes two topics and has five consumers. Two of them have a Watermill router of their own: one with the pipeline's Subscriber
// and Middleware, and one on watermill-kafka. A sixth consumer runs in a peer. A seventh is in at-least-once mode: it has a PoisonQueue,
// and reads a third topic, whose events have no keys. An oracle, which shares no code with Millrace, checks these rules:
//
//  1. No effect is missing or duplicated while Millrace reports nothing, unless the history holds a deliberate skip or override.
//  2. No event is deleted while a consumer that Millrace could know of needs it.
//  3. Every old row that stays has a reason that an operator is shown, with a command that ends it. Each history ends with those
//     commands, and overrides only to give up poison messages and topics without a consumer. Then no table may mention an event,
//     except the list of erased ones.
//  4. A call is repeated only after a restore or retention has lost its record, and with the same idempotency key.
//  5. A paused consumer takes no event from its topic.
//  6. No outbox or inbox row of the shop has the payload of an erased event.
//  7. In at-least-once mode, no event overtakes those that are handled again.
//
// A history that begins with the step "postgres" has PostgreSQL as its broker until the step "switch". Nothing in it damages the log,
// so there a reported loss is a failure too. A history with the step "one-shard" has one shard from its start.
//
// When you add a command that deletes rows or delivers events, add it to episodes. That changes the history of each seed, so keep a
// history that has found a fault in TestYearsThatNeedAMend.
//
// A failure prints its seed and a shortened history. To play other seeds, or one history with a log of each step:
//
//	YEARS=40 YEAR_SEED=100 go test -tags gate ./integration/year -run 'TestYears$'
//	YEAR_HISTORY='add mail orders; write orders 4; days 20; upkeep' go test -tags gate ./integration/year -run 'TestYears$' -v
package year

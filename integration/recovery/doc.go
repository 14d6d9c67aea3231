// Package recovery tests that a consumer's backlog ends after trouble, while writers continue and keys recur. It also tests the
// early rounds of parked events.
//
// Each handler mostly waits, so its delay sets the consumer's capacity. The speed of the machine does not.
package recovery

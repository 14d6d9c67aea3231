// Package header has the rules for a message's metadata that several packages share: whether its id is derived, what a follow-up
// inherits, how its UUID and its bytes are stored, whether its id was received, how metadata is packed into one key, and where the
// Kafka headers wait that metadata cannot hold. It also names the default dead-letter topic.
package header

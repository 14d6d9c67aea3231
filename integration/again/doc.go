// Package again tests whole services that handle events again: after a refill of handled events, and after a reset of a Kafka group.
package again

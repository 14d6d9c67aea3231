// Package move tests a move from plain Watermill: the programs of examples/move, the usual mistakes, what a service sees before and
// after, and a rolling deploy from a hand-built chain to a pipeline's Middleware.
package move

// Package move tests a move from plain Watermill: the programs of examples/move, the usual mistakes, what a service sees before and
// after, the guide from top to bottom, and a rolling deploy from a hand-built chain to a pipeline's Middleware.
package move

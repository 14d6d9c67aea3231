// Package move tests the programs of examples/move, and the usual mistakes of a move from plain Watermill.
package move

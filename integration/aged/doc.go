// Package aged tests that recurring work costs the same however long the history is. It compares the buffers and the estimated cost
// of each statement between a history and one of ten times the size. docs/reference/limits.md lists what may grow.
//
//	.ci/run aged
//
// AGED_EVENTS sets the size of the larger history. Below the default, statements that examine a fixed window seem to grow.
package aged

// Package process has the tests of the small packages below it, which share one test program.
// Those packages run and nudge loops, back off, log outages and guard against panics.
package process

// Package process has the tests of the small packages below it, which share one test program.
// Those packages run and nudge loops, back off, log outages, close a user's parts in time and guard against panics.
package process

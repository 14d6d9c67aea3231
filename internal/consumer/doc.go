// Package consumer has the tests of the small packages below it, which share one test program.
// Those packages hold the state and rules that inbox and consumer share.
package consumer

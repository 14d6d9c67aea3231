// Package admin has the tests of the small packages below it, which share one test program.
// Those packages do what only an operator does. No service imports them, and the layer test checks that.
package admin

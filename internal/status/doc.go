// Package status has the tests of the small packages below it, which share one test program.
// Those packages read what a service reports about itself, in its metrics and its readiness. An operator's tools read the same.
package status

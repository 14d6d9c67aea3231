// Package views has the tests of the small packages below it, which share one test program.
// Those packages query the tables for the console, the commands and the metrics.
package views

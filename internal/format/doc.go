// Package format has the tests of the small packages below it, which share one test program.
// Those packages read and write headers, envelopes, records, archives, addresses and typed values.
package format

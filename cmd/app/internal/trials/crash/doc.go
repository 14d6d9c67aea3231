// Package crash runs a writer, relays and consumers as child processes and crashes one of them at a named point. Package lab then
// judges the result.
//
// Each child is this executable (see [Work]) and uses only Millrace's public packages. The product has no crash points in its
// code, so the tested code is the released code. Faults enter through seams that every program has: the database connector, the
// dialers, the forwarder's publisher, handlers and middleware. The connector acts before a statement is sent, or after the server
// has run it and before the caller knows.
package crash

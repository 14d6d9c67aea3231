// Package failover tests the guarantees with a real streaming standby, and beside a replica that cannot reach its broker.
//
// ".ci/run failovers" runs the long tests: repeated failovers under load, and the manual's steps after lost commits.
package failover

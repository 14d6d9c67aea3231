// Package failover tests the guarantees with a real streaming standby, and beside a replica that cannot reach its broker.
//
// ".ci/run failovers" runs the long tests: repeated failovers under load, the manual's steps after lost commits, and two minutes of
// accidents. In those, three processes meet freezes, cut connections and failovers, with and without kills. ACCIDENTS_FOR sets the
// duration, and ACCIDENT_SEED chooses other accidents:
//
//	export MILLRACE_TEST_KAFKA=real ACCIDENTS_FOR=30m
//	go test -tags gate,full -timeout 45m -v -run TestAccidentsForMinutes ./integration/failover
package failover

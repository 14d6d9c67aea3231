// Package lab checks whether events were lost, invented, duplicated or reordered. Its checker does not rely on Millrace's own
// counts. [Faults] injects repeatable faults into a handler, a subscriber or a publisher.
//
// A [History] is recorded independently of the code under test. It holds your own tables, the whole topics and the injected
// faults. [Judge] compares them:
//
//	for _, violation := range lab.Judge(history) {
//		fmt.Println(violation)
//	}
package lab

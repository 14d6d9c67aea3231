package postgres

const (
	// exceptionMark is {{exception_mark}}. It is added to outbox_topic.partitions if the topic has its own partitioner. A relay of
	// 0.14.0, which would move that topic's keys, then finds a wrong number of partitions and holds the topic.
	exceptionMark = `1000000000`

	// partitions is {{partitions}}: the confirmed number of partitions in a row of outbox_topic.
	partitions = `(partitions % {{exception_mark}})`
)

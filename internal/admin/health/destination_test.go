package health_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestATopicsOwnPartitionerIsNamed(t *testing.T) {
	t.Parallel()
	p := newPatient(t)
	p.execute("insert into millrace.outbox_topic (topic, partitions, partitioner) values ('users', 1000000003, 'librdkafka')")
	require.Contains(t, p.examine()["producer.partitioner"].Detail, "topic users keeps librdkafka")
}

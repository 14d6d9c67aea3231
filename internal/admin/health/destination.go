package health

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

// stored returns the outbox's partitioner and cluster. Other checks report a database that is down, a pending migration and missing privileges.
func (e *examination) stored(ctx context.Context) (row destination.Row, known bool) {
	if e.DB == nil {
		return row, false
	}
	row, err := destination.Read(ctx, e.DB, e.config.Schema)
	return row, err == nil
}

// partitioner describes the rules by which a relay with these settings would place keys.
func (e *examination) partitioner(ctx context.Context) Result {
	row, known := e.stored(ctx)
	rules := []string{outboxPartitioner(string(e.config.Publisher.Partitioner), row, known)}
	for _, topic := range slices.Sorted(maps.Keys(row.Exceptions)) {
		rules = append(rules, fmt.Sprintf("topic %s keeps %s", topic, row.Exceptions[topic]))
	}
	return ok("%s. %s", strings.Join(rules, "; "), ownSetting)
}

func outboxPartitioner(given string, row destination.Row, known bool) string {
	switch {
	case given != "" && known && !row.Assumed && row.Partitioner != given:
		return fmt.Sprintf("%s, which would replace the outbox's %s and move keys", given, row.Partitioner)
	case given != "":
		return given
	case !known:
		return "the one that the outbox has stored"
	case row.Assumed:
		return row.Partitioner + ", unless the outbox's earlier events show another"
	default:
		return row.Partitioner + ", which the outbox has stored"
	}
}

// otherCluster returns the refusal that a relay with these brokers would meet, or nil. The checks of Kafka report silent brokers.
func (e *examination) otherCluster(ctx context.Context) error {
	row, _ := e.stored(ctx)
	if row.Cluster == "" || e.Kafka == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, e.config.Timeout/2)
	defer cancel()
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{} // nil would ask for all topics
	if answer, err := ask.Metadata(ctx, e.Kafka, request); err == nil {
		return row.Admits(transport.ClusterName(answer.ClusterID), e.config.Schema)
	}
	return nil
}

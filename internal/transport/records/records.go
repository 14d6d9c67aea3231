// Package records holds the rule for reading Kafka: a tool sees the records that a consumer gets.
//
// A consumer gets no record of an aborted transaction. It also gets no record from the *stable offset* on, which is the first offset of
// the oldest open transaction. Without an open transaction, the stable offset is the *high watermark*, the end of the partition.
//
// A question about what exists keeps the high watermark: the lag, whether a sent event is missing, and whether a commit is past the end.
package records

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Committed returns the options of a client that reads what a consumer gets, followed by more. Such a client also returns the markers
// that end transactions, because a marker may be the only sign that an offset was passed.
func Committed(more ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords()}, more...)
}

// Written works like Committed, but the client reads up to the high watermark. It cannot tell an aborted record from another.
func Written(more ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{kgo.FetchIsolationLevel(kgo.ReadUncommitted()), kgo.KeepControlRecords()}, more...)
}

// Partition names one partition.
type Partition struct {
	Topic  string
	Number int32
}

// OpenTransaction names the transaction that begins at the partition's stable offset, as a clause.
func (p Partition) OpenTransaction(stable int64) string {
	return fmt.Sprintf("a producer has an open Kafka transaction in topic %s, partition %d, at offset %d", p.Topic, p.Number, stable)
}

// TransactionAdvice follows OpenTransaction.
const TransactionAdvice = "Kafka delivers the later records when that producer commits or aborts, or after its transaction.timeout.ms. " +
	`To find the producer, run "kafka-transactions.sh describe-producers"`

// Span is the offsets from First to before Below.
type Span struct{ First, Below int64 }

package transport

import (
	"context"
	"errors"
)

// NoClusterID stands for the id of brokers that report none.
const NoClusterID = "none"

// ClusterName returns the id in a broker's answer, or NoClusterID.
func ClusterName(id *string) string {
	if id == nil || *id == "" {
		return NoClusterID
	}
	return *id
}

// ErrOtherCluster means that a relay's brokers do not belong to its outbox's Kafka cluster.
var ErrOtherCluster = errors.New("the outbox belongs to another Kafka cluster")

// Kafka is what a relay needs of kafka.Publisher besides sending.
type Kafka struct {
	// AskCluster asks the brokers for their cluster's id, which Cluster then returns.
	AskCluster func(context.Context) error
	// Look waits as a send does, until the brokers have described the topic. Their answer has the id too.
	Look func(ctx context.Context, topic string) error
	// Confirm passes the topic's number of partitions to the publisher's CheckPartitions, as the first send would.
	Confirm func(ctx context.Context, topic string) error
	// Cluster returns the id in the brokers' last answer, or "" before the first.
	Cluster func() string
	// WhyWait returns the reason why a send to the topic waits, or nil.
	WhyWait func(topic string) error

	// Partitioner is the user's setting, or "".
	Partitioner string
	// Recognise returns the partitioner that has placed these events, or else the newest records of these topics. It returns "" if
	// neither shows one.
	Recognise func(ctx context.Context, sent []Placed, topics []string) (string, error)
}

// Placed says where a sent event has gone. Partition is -1 if its publisher has not reported that. Partitions is 0 if the topic's number
// is unknown.
type Placed struct {
	Topic, Key            string
	Partition, Partitions int32
}

// Cluster is embedded in kafka.Publisher and in outbox.Subscriber, so that a forwarder can connect the two without an exported name.
type Cluster struct {
	kafka *Kafka
	admit func(context.Context) error
}

// Clustered is a type that embeds Cluster.
type Clustered interface{ cluster() *Cluster }

func (c *Cluster) cluster() *Cluster { return c }

// SetKafka must be called before c is used. Only a relay has admit, which returns ErrOtherCluster if it may take no shard.
func SetKafka(c Clustered, kafka *Kafka, admit func(context.Context) error) {
	*c.cluster() = Cluster{kafka, admit}
}

// KafkaOf returns the Kafka of SetKafka, or nil.
func KafkaOf(c Clustered) *Kafka { return c.cluster().kafka }

// Admit calls the function that SetKafka has set.
func Admit(ctx context.Context, relay Clustered) error { return relay.cluster().admit(ctx) }

// WhyWait returns the publisher's reason why a send to the topic waits, or nil if it gives none.
func WhyWait(c Clustered, topic string) error {
	if kafka := KafkaOf(c); kafka != nil {
		return kafka.WhyWait(topic)
	}
	return nil
}

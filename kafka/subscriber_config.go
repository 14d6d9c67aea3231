package kafka

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"

	"github.com/millrace-go/millrace/internal/base/finite"
)

// StartPosition says where to start reading a partition for which the consumer group has no committed offset.
type StartPosition string

const (
	// StartOldest reads all existing records. It is the default, so a group that starts late skips nothing.
	StartOldest StartPosition = "oldest"
	// StartNewest skips all existing records. If a producer has an open Kafka transaction, reading starts at its first record.
	StartNewest StartPosition = "newest"
)

// rebalanceTimeout is how long the group waits for a member to give up its partitions.
const rebalanceTimeout = 60 * time.Second

// SubscriberConfig configures a Subscriber. Only Connection.Brokers is required.
type SubscriberConfig struct {
	Connection Connection

	// ConsumerGroup names the group whose members share the partitions and the committed offsets. Without a group, each
	// subscription reads every partition and commits nothing. Default: "", no group.
	//
	// The group may have members of other clients, such as watermill-kafka. It uses their strategy, range or roundrobin, until
	// the last of them has left, and cooperative-sticky afterwards. If such a member joins later, it can receive messages that
	// this subscriber has not committed yet.
	ConsumerGroup string

	// Unmarshaler converts a record to a message. It must be safe for concurrent use. Default: Marshaler{}.
	//
	// In a pipeline, its error makes a dead letter, and a replay decodes the record again. If the cause is temporary, as when a schema
	// registry is down, return event.RetryAfter. The record and those of its key then wait. If the partition is handled in order, all
	// its later records wait. After 5 s, "millrace dlq list" shows the record as stuck, and "millrace dlq set-aside" gets past it.
	//
	// If its message has no event_id, and a UUID that is not from Watermill's header, it is called twice. A UUID that differs then, as
	// from watermill.NewUUID, never serves as the event's id. A UUID that stays can, so it must differ for each event. Payloads
	// that differ are logged as an error. If the second call and a third one fail, only a UUID that is part of the record can be the id.
	Unmarshaler wkafka.Unmarshaler

	// Parallelism is how many messages of a subscription are handled at the same time, each with a different key. With 1, each
	// partition is handled strictly in order, including records without a key. If your handlers lock the same rows, lock them in
	// one order to avoid deadlocks. Range: 1 to 10,000. Default: 16.
	Parallelism int

	// MaxInFlight is how many unhandled records of a partition may be in memory before fetching from it pauses. One fetch can
	// exceed the limit by up to MaxInFlight records. A smaller value saves memory. A larger value lets more keys continue while
	// one key is slow. Default: 4 times Parallelism, but at least 256, or 4,000 for a consumer that takes slices.
	//
	// After a pause, records can take 500 ms to arrive. So unless you set MaxInFlight, a partition may hold as many records as it
	// handles in 1.5 s, up to 10,000. With that default, a partition that pauses also keeps the records that are already fetched.
	// It takes them while it has fewer than 5,000 uncommitted records, and uses less than half of its share of MaxInFlightBytes.
	MaxInFlight int

	// MaxInFlightBytes limits the keys, values and headers of a subscription's unhandled records in memory. Each partition gets
	// an equal share and pauses when that is used, so a slow partition takes no room from others. Default: 64 MiB.
	//
	// Real memory use can be higher. One fetch can exceed a share by up to MaxInFlight records, with a stored size of up to 1 MiB
	// or one larger batch. The client also prefetches a quarter of MaxInFlightBytes (64 KiB to 50 MiB) from each broker. Each
	// record keeps its whole batch in memory.
	MaxInFlightBytes int64

	// CommitInterval is how often offsets are committed. After a crash, the messages handled since the last commit are delivered
	// again. Minimum: 100 ms. Default: 1 s.
	CommitInterval time.Duration

	// NackResendDelay is how long a nacked message waits for its next delivery. Later messages of its key wait behind it.
	// Default: 100 ms.
	NackResendDelay time.Duration

	// CloseTimeout is how long Close waits for running handlers. Default: 30 s.
	CloseTimeout time.Duration

	// HandOverTimeout is how long the subscription waits for running handlers before their partition moves to another member.
	// Fetching pauses meanwhile. The other member receives the messages that are not acked in time. The value must be below the
	// rebalance timeout of 60 s. Default: 20 s.
	HandOverTimeout time.Duration

	// SessionTimeout is how long the group waits for a silent member before it reassigns the member's partitions. By default,
	// brokers require at least 6 s. Default: 45 s. In a pipeline, other members usually remove a killed member within seconds.
	// They cannot with ConsumeOnly or behind a pooler, so set 10 s there. A process that is frozen or cut off for about 7 s can
	// then lose its partitions, because its last heartbeat may be 3 s old.
	SessionTimeout time.Duration

	// InstanceID names this process in its group, which Kafka calls static membership. After a kill, a process with the same
	// name continues at once. Other members never remove such a member, so without that restart its partitions wait for
	// SessionTimeout. Close still leaves the group. It needs a ConsumerGroup.
	//
	// Give each process its own name, such as its pod's. If two have the same, the older one stops reading and logs an error.
	// Kafka's group.instance.id is this name, a dot and the topic. Default: "", each start joins as another member.
	InstanceID string

	// Start says where reading starts in a partition without a committed offset. A partition that is added later is read from its
	// first record, even with StartNewest. Default: StartOldest.
	Start StartPosition

	// StartAt starts a partition without a committed offset at the first record with this timestamp or a later one. If there is
	// no such record, reading starts at the end. You cannot combine it with StartNewest. Default: the zero time, Start decides.
	StartAt time.Time

	// StartOffsets maps partition numbers to start offsets, for every subscribed topic. It applies only to partitions without a
	// committed offset. Start or StartAt decides for unlisted partitions. An offset before the first record is reported to
	// OnLost. An offset after the last record means the end. Default: none.
	StartOffsets map[int32]int64

	// OffsetStore keeps a copy of the group's offsets, with at most one write every CommitInterval. If Kafka has deleted the
	// group's offsets, StartNewest continues at the copy, and no other start lies after the copy. Records that were deleted
	// meanwhile are reported to OnLost. Default: nil, such a group starts as if it had never run.
	//
	// With an inbox.Store, but not with a wrapper of it, commits also name its database. After a restore or a failover, the
	// subscriber reads the lost events again, also from a mirror of the topic. To find them, it starts every partition only when the
	// database answers. A group without offsets then starts after the records whose inbox rows were deleted, whatever its start
	// settings say.
	//
	// On a broker without topic ids, a recreated topic inherits the copy, so StartNewest can skip its first records.
	OffsetStore OffsetStore

	// RefuseForeignOffsets stops reading while a committed offset of the topic comes from a consumer of another database. It
	// needs an inbox.Store as OffsetStore. A database that was dropped and created again counts as another. To accept such
	// offsets, reset the group with the command in the log. Default: false, the subscriber logs an error and continues at them,
	// so this database misses the records before them.
	RefuseForeignOffsets bool

	// OnLost is called when Kafka deleted records before this group or subscription read them. It runs on the subscription's
	// goroutines and must not block. Default: nil, the loss is only logged.
	OnLost func(Lost)

	// MetadataMaxAge is the longest time until an added topic or partition is read. From 10 ms to 1 h. Default: 30 s.
	MetadataMaxAge time.Duration

	// InitializePartitions and InitializeReplication are used by SubscribeInitialize when it creates a topic.
	// Default: 0, the cluster's own defaults.
	InitializePartitions  int32
	InitializeReplication int16
}

func (c *SubscriberConfig) setDefaults() {
	finite.Times(&c.CloseTimeout, &c.CommitInterval, &c.NackResendDelay)
	finite.Counts(&c.MaxInFlight)
	c.Connection.setDefaults()
	if c.Unmarshaler == nil {
		c.Unmarshaler = Marshaler{}
	}
	c.Parallelism = cmp.Or(c.Parallelism, 16)
	c.MaxInFlight = cmp.Or(c.MaxInFlight, max(4*c.Parallelism, 256))
	c.MaxInFlightBytes = cmp.Or(c.MaxInFlightBytes, 64<<20)
	c.CommitInterval = cmp.Or(c.CommitInterval, time.Second)
	c.NackResendDelay = cmp.Or(c.NackResendDelay, 100*time.Millisecond)
	c.CloseTimeout = cmp.Or(c.CloseTimeout, 30*time.Second)
	c.HandOverTimeout = cmp.Or(c.HandOverTimeout, 20*time.Second)
	c.SessionTimeout = cmp.Or(c.SessionTimeout, 45*time.Second)
	c.Start = cmp.Or(c.Start, StartOldest)
	c.MetadataMaxAge = cmp.Or(c.MetadataMaxAge, 30*time.Second)
	c.InitializePartitions = cmp.Or(c.InitializePartitions, -1)
	c.InitializeReplication = cmp.Or(c.InitializeReplication, -1)
}

// ignored returns an error that names each setting without effect.
func (c SubscriberConfig) ignored() error {
	if c.OffsetStore != nil && c.ConsumerGroup == "" {
		return errors.New("OffsetStore is ignored, because only a group has offsets: set ConsumerGroup")
	}
	return nil
}

// Validate returns an error that names every invalid field. A zero value selects the default and is valid.
func (c SubscriberConfig) Validate() error {
	c.setDefaults()
	errs := []error{c.Connection.Validate()}
	if c.Parallelism < 1 || c.Parallelism > 10_000 {
		errs = append(errs, fmt.Errorf("Parallelism: %d is not between 1 and 10,000", c.Parallelism))
	}
	if c.MaxInFlight < 1 {
		errs = append(errs, fmt.Errorf("MaxInFlight: %d is not positive", c.MaxInFlight))
	}
	if c.MaxInFlightBytes < 1 {
		errs = append(errs, fmt.Errorf("MaxInFlightBytes: %d is not positive", c.MaxInFlightBytes))
	}
	if c.CommitInterval < 100*time.Millisecond {
		errs = append(errs, fmt.Errorf("CommitInterval: %s is below 100 ms", c.CommitInterval))
	}
	if c.HandOverTimeout >= rebalanceTimeout {
		errs = append(errs, fmt.Errorf("HandOverTimeout: %s is not below the rebalance timeout of %s", c.HandOverTimeout, rebalanceTimeout))
	}
	if c.Start != StartOldest && c.Start != StartNewest {
		errs = append(errs, fmt.Errorf("Start: %q is neither %q nor %q", c.Start, StartOldest, StartNewest))
	}
	if c.Start != StartOldest && !c.StartAt.IsZero() {
		errs = append(errs, fmt.Errorf("StartAt: excludes Start %q", c.Start))
	}
	if !c.StartAt.IsZero() && c.StartAt.UnixMilli() < 0 {
		errs = append(errs, fmt.Errorf("StartAt: %s is before 1970", c.StartAt))
	}
	for _, number := range slices.Sorted(maps.Keys(c.StartOffsets)) {
		if offset := c.StartOffsets[number]; number < 0 || offset < 0 {
			errs = append(errs, fmt.Errorf("StartOffsets: partition %d, offset %d: negative", number, offset))
		}
	}
	if c.MetadataMaxAge < 10*time.Millisecond || c.MetadataMaxAge > time.Hour { // the limits of the Kafka client
		errs = append(errs, fmt.Errorf("MetadataMaxAge: %s is not between 10ms and 1h", c.MetadataMaxAge))
	}
	if c.SessionTimeout.Milliseconds() > math.MaxInt32 { // Kafka's protocol has no longer time
		errs = append(errs, fmt.Errorf("SessionTimeout: %s is too long: use at most the broker's group.max.session.timeout.ms, by default 30m", c.SessionTimeout))
	}
	if c.InitializePartitions < -1 {
		errs = append(errs, fmt.Errorf("InitializePartitions: %d is negative", c.InitializePartitions))
	}
	if c.InitializeReplication < -1 {
		errs = append(errs, fmt.Errorf("InitializeReplication: %d is negative", c.InitializeReplication))
	}
	errs = append(errs,
		positive("NackResendDelay", c.NackResendDelay),
		positive("CloseTimeout", c.CloseTimeout),
		positive("HandOverTimeout", c.HandOverTimeout),
		positive("SessionTimeout", c.SessionTimeout))
	return errors.Join(errs...)
}

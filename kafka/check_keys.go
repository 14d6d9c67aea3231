package kafka

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

const (
	// checkKeysTimeout is shorter than inspectTimeout, because events wait for the check.
	checkKeysTimeout = 10 * time.Second
	// inspectedAtOnce limits the topics that CheckKeys reads at the same time, because each needs its own connections.
	inspectedAtOnce = 16
)

// CheckKeys returns an error, with the setting to change, if msg would be placed differently from the records that a Watermill
// producer or another outbox wrote to the topic. Without a Partitioner, it also does so if any other producer's records fit only
// another partitioner. It compares the source of the key only with a Watermill producer that is no outbox. It can also return the errors
// of Partitions. If it cannot read the topic within 10 s, for example because it may only write, it logs that and returns nil.
//
// A relay calls it for its first event of a topic, unless the topic's partitions are confirmed (see CheckPartitions) or the outbox has
// a sent event of it. If ten or more keys fit only one other partitioner, the outbox stores that as the topic's exception, which all
// relays and repairs follow. For that, the publisher needs CheckPartitions and no Partitioner. In any other case where keys would
// move, the relay holds the topic.
func (p *Publisher) CheckKeys(ctx context.Context, topic string, msg *message.Message) error {
	if p.config.AllowMovedKeys {
		return nil
	}
	record, err := p.record(topic, msg)
	if err != nil { // Sending reports this error, unless a middleware first adds what the marshaler needs.
		record = nil
	}
	fields := watermill.LogFields{"topic": topic}
	if _, known := event.Key(msg); !known && record != nil && record.Key != nil {
		p.logger.Error("The relay may reorder the events of a key",
			errors.New("only PublisherConfig.Marshaler knows the key: give its key function to outbox.WithKeys where you write events"), fields)
	}
	// Relays have sent to such a topic, even if retention has deleted those events.
	if transport.Partitions(ctx) != 0 || transport.PartitionersOf(ctx).Exceptions[topic] != "" {
		return nil
	}
	if n, err := p.Partitions(transport.OnlyLook(ctx), topic); err != nil || n == 1 {
		return err
	}
	select {
	case p.inspecting <- struct{}{}:
		defer func() { <-p.inspecting }()
	case <-ctx.Done():
		return ctx.Err()
	}
	limited, cancel := context.WithTimeout(ctx, checkKeysTimeout)
	defer cancel()
	s, err := inspect(limited, p.config.Connection, topic, nil)
	if err != nil {
		p.logger.Info("Cannot check that keys stay on their partitions", fields.Add(watermill.LogFields{"reason": err.Error()}))
		return ctx.Err()
	}
	if err := p.compare(topic, s, p.partitioner(ctx, topic), record); err != nil {
		return fmt.Errorf("kafka: topic %q: %w", topic, err)
	}
	return nil
}

// compare returns transport.ErrKeysMove if the partitioner own, or the key of record, differs from those of the topic's records. record
// may be nil.
func (p *Publisher) compare(topic string, s *survey, own Partitioner, record *kgo.Record) error {
	fitting := s.format.Partitioners
	// No setting selects librdkafka's rule. So a few keys, which can fit it by chance, count only if this event has one of them.
	if shared := record != nil && s.keys[string(record.Key)]; s.format.Keys < transport.ExceptionKeys && !shared {
		fitting = settable(fitting)
	}
	// Without CheckPartitions, only the records can show that a relay has sent to the topic. Its records have an event_id, and
	// no rule fits them all once partitions were added or another producer writes there too.
	ours := p.config.CheckPartitions == nil && s.format.WithEventID > 0
	if len(fitting) == 0 && (ours || s.plain == 0) {
		p.logger.Info("Cannot check that keys stay on their partitions", watermill.LogFields{"topic": topic, "reason": "no Partitioner fits all records"})
		return nil
	}
	if s.format.WithUUID == 0 && p.config.Partitioner != "" { // a producer without Watermill matters only to a default
		return nil
	}
	var remedies []string
	exception := transport.Exception(own, fitting, s.format.Keys)
	if !slices.Contains(fitting, own) {
		remedies = p.partitionerRemedies(fitting, exception)
	}
	if s.ownKeys > 0 && record != nil { // the keys of other producers say nothing about ours
		remedies = append(remedies, s.format.keyRemedies(record)...)
	}
	switch {
	case len(remedies) > 0: // the relay stores 500 bytes of a reason
		return fmt.Errorf("%w: %s. Or, if no key is shared or consumers have no lag, set AllowMovedKeys (kafka.allow_moved_keys)",
			transport.ErrKeysMove, strings.Join(remedies, "; "))
	case exception != "":
		return &transport.NeedsException{Partitioner: string(exception), Partitions: s.format.Partitions}
	}
	return nil
}

// partitionerRemedies lists what to change so that a fitting rule applies. It lists nothing if a relay can store the exception.
func (p *Publisher) partitionerRemedies(fitting []Partitioner, exception Partitioner) []string {
	if exception != "" {
		var steps []string
		if p.config.Partitioner != "" {
			steps = append(steps, "remove PublisherConfig.Partitioner (kafka.partitioner)")
		}
		// Only that check makes a relay of 0.14.0, in a deploy or after a rollback, hold the topic instead of moving its keys.
		if p.config.CheckPartitions == nil {
			steps = append(steps, "set PublisherConfig.CheckPartitions (outbox.NewPartitions)")
		}
		if len(steps) == 0 {
			return nil
		}
		return []string{fmt.Sprintf("%s, so that this topic can keep %q", strings.Join(steps, " and "), exception)}
	}
	if fitting = settable(fitting); len(fitting) == 0 {
		return []string{"no Partitioner explains where its keys are, so keep your own Kafka publisher"}
	}
	return []string{fmt.Sprintf("set PublisherConfig.Partitioner (kafka.partitioner) to %q, which moves this outbox's keys in other topics", fitting[0])}
}

// keyRemedies lists what to change so that record is keyed like the topic's records.
func (f TopicFormat) keyRemedies(record *kgo.Record) []string {
	differs := slices.ContainsFunc(record.Headers, func(h kgo.RecordHeader) bool { return h.Key == f.KeyHeader && !bytes.Equal(h.Value, record.Key) })
	if !differs && (record.Key != nil || f.Keyed < f.Records) {
		return nil
	}
	source := "your marshaler"
	if f.KeyHeader != "" {
		source = fmt.Sprintf("metadata %q", f.KeyHeader)
	} else if f.KeyField != "" {
		source = fmt.Sprintf("payload field %q", f.KeyField)
	}
	return []string{"its keys come from " + source + ", so write events through outbox.WithKeys, and set PublisherConfig.Marshaler for waiting ones"}
}

// settable returns those partitioners that an outbox can have for all its topics.
func settable(partitioners []Partitioner) []Partitioner {
	return slices.DeleteFunc(slices.Clone(partitioners), func(p Partitioner) bool { return p == PartitionerLibrdkafka })
}

// CheckPartitioner compares the default partitioner with the newest records of topics. It returns an error if they fit
// Sarama's and not Java's, and a warning for each topic that does not show which one fits. It checks nothing if PublisherConfig has a
// Partitioner or AllowMovedKeys. A repair calls it only while no relay has stored the outbox's partitioner.
func (p *Publisher) CheckPartitioner(ctx context.Context, topics ...string) (warnings []string, err error) {
	const setting = "kafka.partitioner (MILLRACE_KAFKA_PARTITIONER, PublisherConfig.Partitioner)"
	if p.config.Partitioner != "" || transport.PartitionersOf(ctx).Outbox != "" || p.config.AllowMovedKeys {
		return nil, nil
	}
	for _, topic := range slices.Compact(slices.Sorted(slices.Values(topics))) {
		limited, cancel := context.WithTimeout(ctx, checkKeysTimeout)
		format, err := InspectTopic(limited, p.config.Connection, topic, nil)
		cancel()
		fitting, why := settable(format.Partitioners), "its records do not show it"
		switch {
		case ctx.Err() != nil:
			return warnings, ctx.Err()
		case err != nil:
			why = err.Error()
		case format.Partitions == 1, slices.Equal(fitting, []Partitioner{PartitionerJava}):
			continue
		case len(fitting) == 1:
			return warnings, fmt.Errorf("kafka: topic %q: %w: its newest records fit only the partitioner %q. Set %s to that of your relay",
				topic, transport.ErrKeysMove, fitting[0], setting)
		}
		warnings = append(warnings, fmt.Sprintf("The partitioner of topic %s is unknown (%s), so %q is assumed. "+
			"If your relay partitions like watermill-kafka, set %s to %q, or events take effect out of order.",
			topic, why, PartitionerJava, setting, PartitionerSarama))
	}
	return warnings, nil
}

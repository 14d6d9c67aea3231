package carriers

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/internal/transport/records"
	"github.com/millrace-go/millrace/kafka"
)

const (
	// linger is how long records are collected, because each statement writes a row of receipts for each shard.
	linger = 200 * time.Millisecond
	// ListTimeout limits the questions to Kafka in one survey.
	ListTimeout = 10 * time.Second
	// stallAfter is how long a topic may stand before its end. Kafka may have deleted the records in between.
	stallAfter = 30 * time.Second
)

// record is the place of an event in Kafka.
type record struct {
	eventID, topic string
	partition      int32
	offset         int64
}

// topics reads event ids from Kafka. A topic that cannot be read stops no other, so trouble reports its failure.
type topics struct {
	connection kafka.Connection
	logger     watermill.LoggerAdapter

	client   *kgo.Client // nil until a topic is awaited
	followed map[string]*progress
	failure  error
	failedAt time.Time
}

// progress is how far a topic has been read. A topic that does not exist has no partitions.
type progress struct {
	next    map[int32]int64
	ends    map[int32]int64 // nil until readToEnd asks
	movedAt time.Time
}

func newTopics(connection kafka.Connection, logger watermill.LoggerAdapter) *topics {
	return &topics{connection: connection, logger: logger, followed: map[string]*progress{}}
}

// follow begins to read each topic at its time, unless it is read already.
func (t *topics) follow(ctx context.Context, since map[string]time.Time) {
	ctx, cancel := context.WithTimeout(ctx, ListTimeout)
	defer cancel()
	for topic, from := range since {
		if p := t.followed[topic]; p == nil || len(p.next) == 0 {
			t.note(topic, t.start(ctx, topic, from))
		}
	}
}

func (t *topics) start(ctx context.Context, topic string, from time.Time) (err error) {
	if t.client == nil {
		t.client, err = t.connection.NewClient(t.logger, records.Committed(kgo.FetchMaxWait(linger), kgo.FetchMaxBytes(8<<20),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{}))...)
		if err != nil {
			return err
		}
	}
	listed, err := ask.Kafka(t.client).ListOffsetsAfterMilli(ctx, max(from.UnixMilli(), 0), topic)
	next, err := offsetsOf(topic, listed, err)
	if err != nil {
		return err
	}
	t.followed[topic] = &progress{next: next}
	starts := map[int32]kgo.Offset{}
	for partition, offset := range next {
		starts[partition] = kgo.NewOffset().At(offset)
	}
	t.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: starts})
	return nil
}

// partitions returns, for each followed topic, how many of its partitions the client reads. It leaves out missing topics.
func (t *topics) partitions() map[string]int32 {
	counts := map[string]int32{}
	for topic, p := range t.followed {
		if len(p.next) > 0 {
			counts[topic] = int32(len(p.next))
		}
	}
	return counts
}

// recount returns the topics that have more partitions than are read, with their numbers. If there is one, it stops reading, so that
// the next follow includes all partitions.
func (t *topics) recount(ctx context.Context) (grown map[string]int32) {
	read := t.partitions()
	if len(read) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ListTimeout)
	defer cancel()
	names := slices.Sorted(maps.Keys(read))
	listed, err := ask.Kafka(t.client).ListTopics(ctx, names...)
	t.note(names[0], err)
	grown = map[string]int32{}
	for topic, detail := range listed {
		if now := int32(len(detail.Partitions)); now > read[topic] {
			grown[topic] = now
		}
	}
	if len(grown) > 0 {
		t.close()
	}
	return grown
}

// ends returns the high watermarks, so that an event behind an open transaction does not count as lost.
func (t *topics) ends(ctx context.Context, topic string) (map[int32]int64, error) {
	listed, err := ask.Kafka(t.client).ListEndOffsets(ctx, topic)
	return offsetsOf(topic, listed, err)
}

func offsetsOf(topic string, listed kadm.ListedOffsets, err error) (map[int32]int64, error) {
	offsets := map[int32]int64{}
	if err != nil {
		return nil, err
	}
	if errors.Is(listed[topic][-1].Err, kerr.UnknownTopicOrPartition) { // the whole topic, not a partition that is moving
		return offsets, nil
	}
	for partition, at := range listed[topic] {
		offsets[partition] = at.Offset
	}
	return offsets, listed.Error()
}

// poll collects the next records that have an event_id.
func (t *topics) poll(ctx context.Context) (records []record) {
	ctx, cancel := context.WithTimeout(ctx, linger)
	defer cancel()
	if t.client == nil {
		<-ctx.Done()
		return nil
	}
	for {
		fetches := t.client.PollRecords(ctx, settleLimit-len(records))
		fetches.EachRecord(func(r *kgo.Record) {
			if p := t.followed[r.Topic]; p != nil {
				p.next[r.Partition], p.movedAt = r.Offset+1, time.Now()
			}
			if id := eventID(r); id != "" {
				records = append(records, record{id, r.Topic, r.Partition, r.Offset})
			}
		})
		fetches.EachError(func(topic string, _ int32, err error) {
			if t.followed[topic] != nil { // The topic may have been made again, so the next follow begins anew.
				t.note(topic, err)
				t.client.PurgeTopicsFromClient(topic)
				delete(t.followed, topic)
			}
		})
		if len(records) >= settleLimit || ctx.Err() != nil {
			return records
		}
	}
}

// eventID returns "" unless the record has an id that an event could have.
func eventID(r *kgo.Record) string {
	n := slices.IndexFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == event.IDKey })
	if n < 0 {
		return ""
	}
	id := string(r.Headers[n].Value)
	if naming.ValidateID(id) != nil {
		return ""
	}
	return id
}

// readToEnd returns those of the topics that were read up to where they ended at the first call. undecided is true while one is still
// being read. A topic whose offsets Kafka does not tell is neither.
func (t *topics) readToEnd(ctx context.Context, topics []string) (ended []string, undecided bool) {
	ctx, cancel := context.WithTimeout(ctx, ListTimeout)
	defer cancel()
	for _, topic := range topics {
		p := t.followed[topic]
		if p == nil {
			continue
		}
		if p.ends == nil {
			ends, err := t.ends(ctx, topic)
			t.note(topic, err)
			if err != nil {
				continue
			}
			p.ends, p.movedAt = ends, time.Now()
		}
		switch behind := p.behind(); {
		case len(p.ends) > len(p.next), behind && time.Since(p.movedAt) > stallAfter:
			t.close()
			return nil, true
		case behind:
			undecided = true
		default:
			ended = append(ended, topic)
		}
	}
	return ended, undecided
}

func (p *progress) behind() bool {
	for partition, end := range p.ends {
		if p.next[partition] < end {
			return true
		}
	}
	return false
}

// forgetEnds makes readToEnd ask for the ends again.
func (t *topics) forgetEnds() {
	for _, p := range t.followed {
		p.ends = nil
	}
}

func (t *topics) note(topic string, err error) {
	if err != nil {
		t.failure, t.failedAt = fmt.Errorf("topic %s: %w", topic, err), time.Now()
	}
}

// trouble returns the last failure, unless that is long ago.
func (t *topics) trouble() error {
	if time.Since(t.failedAt) > 2*ListTimeout {
		return nil
	}
	return t.failure
}

// close stops reading. The next follow begins again.
func (t *topics) close() {
	if t.client != nil {
		t.client.Close()
	}
	t.client = nil
	clear(t.followed)
}

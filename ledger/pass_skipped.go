package ledger

import (
	"context"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/internal/transport/records"
)

var (
	//go:embed sql/skipped_offsets.sql
	skippedOffsetsSQL string
	//go:embed sql/skipped_evidence.sql
	skippedEvidenceSQL string
	//go:embed sql/skipped_records.sql
	skippedRecordsSQL string
)

// storedOffset is a row of inbox_offset.
type storedOffset struct {
	consumer, topic, topicID string
	partition                int32
	next                     int64
	recordsSkips             bool // false while only older programs have read the partition
}

// trailMarks says how far the consumers of a topic are checked.
type trailMarks struct {
	TopicID   string                         `json:"topic_id"`
	Consumers map[string]map[int32]trailMark `json:"consumers"`
	Kept      map[int32]span                 `json:"kept,omitempty"` // the offsets that each partition has
	SliceRuns int64                          `json:"slice_runs"`
}

type trailMark struct {
	Below int64 `json:"below"`
	Slice int64 `json:"slice"`
	losses
}

// skipCheck is the work of passSkipped in one topic.
type skipCheck struct {
	topic     string
	stored    map[string][]storedOffset // by consumer
	earlier   []Finding
	past      *pastLosses // nil = only this outbox writes the topic, so the event pass finds what was lost
	proven    trailMarks  // the zero value = check all offsets
	sliceSize int64
}

// passSkipped finds records below a group's offset for which the inbox has no row. It covers the topics of other outboxes too.
func (r *run) passSkipped(ctx context.Context) error {
	if r.plan.Broker != kafkaBroker {
		return nil
	}
	consumers, topics := r.plan.readers()
	stored, err := postgres.Collect(ctx, r.db, func(o *storedOffset) []any {
		return []any{&o.consumer, &o.topic, &o.partition, &o.topicID, &o.next, &o.recordsSkips}
	}, r.query(skippedOffsetsSQL), pq.Array(consumers), pq.Array(topics))
	if err != nil || len(stored) == 0 {
		return err
	}
	earlier, err := r.current(ctx, reconciliation.KindSkipped)
	if err != nil {
		return err
	}
	byTopic := map[string]map[string][]storedOffset{}
	for _, o := range stored {
		if byTopic[o.topic] == nil {
			byTopic[o.topic] = map[string][]storedOffset{}
		}
		byTopic[o.topic][o.consumer] = append(byTopic[o.topic][o.consumer], o)
	}
	client, err := r.config.Connection.NewClient(r.logger)
	if err != nil {
		return err
	}
	defer client.Close()
	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		before := slices.DeleteFunc(slices.Clone(earlier), func(f Finding) bool { return f.Topic != topic || byTopic[topic][f.Consumer] == nil })
		err := walk(ctx, r, reconciliation.PassSkipped, topic, func(ctx context.Context, _ trailMarks) (page, error) {
			check := skipCheck{topic: topic, stored: byTopic[topic], earlier: before}
			if r.isInput(topic) {
				past, err := r.pastLosses(ctx, topic)
				if err != nil {
					return page{}, err
				}
				check.past, before = &past, slices.Concat(before, past.findings)
			}
			if r.plan.Base != nil {
				check.proven, check.sliceSize = r.plan.Base.Trails[topic], partsOf(r.plan.SliceSize, int64(len(byTopic)))
			}
			found, err := r.skippedIn(ctx, ask.Kafka(client), check)
			// Without the offsets of old inbox rows, a record whose id the consumer made up looks skipped. So all rows confirm a new gap.
			if err == nil && check.proven.TopicID != "" && !among(found.findings, before) {
				check.proven = trailMarks{}
				found, err = r.skippedIn(ctx, ask.Kafka(client), check)
			}
			// Roles that were granted only the outbox's topics must still be able to reconcile those.
			if errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed) {
				r.logger.Error("Cannot look for skipped records: allow this login to read the topic, and to describe its settings and its groups",
					err, watermill.LogFields{"topic": topic})
				found, err = page{findings: reopened(before)}, nil
			}
			found.last = true
			return found, err
		})
		if err != nil {
			return fmt.Errorf("topic %s: %w", topic, err)
		}
	}
	return nil
}

// among reports whether each finding has the subject of an earlier one, or depends on no inbox row.
func among(findings, earlier []Finding) bool {
	subjects := map[string]bool{}
	for _, f := range earlier {
		subjects[f.Subject] = true
	}
	return !slices.ContainsFunc(findings, func(f Finding) bool { return !subjects[f.Subject] && f.Kind != reconciliation.KindUncertainRestore })
}

// skippedIn checks one topic for all its consumers, so that it is read at most once.
func (r *run) skippedIn(ctx context.Context, admin *ask.Admin, check skipCheck) (page, error) {
	topicID, partitions, err := r.decided(ctx, admin, check.topic)
	if err != nil {
		return page{}, err
	}
	var trails []*trail
	marks := trailMarks{TopicID: topicID, Consumers: map[string]map[int32]trailMark{}, Kept: map[int32]span{}}
	for _, p := range partitions {
		marks.Kept[p.Partition] = span{p.Start, p.End}
	}
	for _, consumer := range slices.Sorted(maps.Keys(check.stored)) {
		own, err := trailsOf(ctx, admin, consumer, topicID, partitions, check.stored[consumer])
		if err != nil {
			return page{}, err
		}
		var since *time.Time
		proven, known := check.proven.Consumers[consumer]
		if known && check.proven.TopicID == topicID {
			since = &r.plan.Base.Horizon
		} else {
			proven = nil
		}
		marks.narrow(consumer, own, proven, check.sliceSize)
		if err := r.fillTrails(ctx, own, consumer, check.topic, topicID, since); err != nil {
			return page{}, fmt.Errorf("consumer %s: %w", consumer, err)
		}
		for _, number := range slices.Sorted(maps.Keys(own)) {
			trails = append(trails, own[number])
		}
	}
	found := page{place: marks}
	for _, f := range check.earlier {
		at := slices.IndexFunc(trails, func(t *trail) bool { return t.consumer == f.Consumer && t.Partition == *f.Partition })
		if at < 0 && f.State == reconciliation.FindingOpen || at >= 0 && trails[at].keeps(f) {
			found.findings = append(found.findings, f)
		}
	}
	if check.past != nil {
		lost, err := r.lostInputs(ctx, *check.past, marks, trails)
		if err != nil {
			return page{}, err
		}
		found.findings = append(found.findings, lost...)
	}
	found.findings = reopened(found.findings)
	if found.counts.Rows, err = r.readHoles(ctx, trails); err != nil {
		return page{}, err
	}
	for _, t := range trails {
		found.findings = append(found.findings, t.findings()...)
	}
	return found, nil
}

// trailsOf returns a trail for each partition in which the consumer has begun to read.
func trailsOf(ctx context.Context, admin *ask.Admin, consumer, topicID string, partitions []TopicReport, stored []storedOffset) (map[int32]*trail, error) {
	committed, err := groupOffsets(ctx, admin, consumer)
	if err != nil {
		return nil, err
	}
	trails := map[int32]*trail{}
	for _, p := range partitions {
		commit := offsets.Commit{At: offsets.None}
		if answer, ok := committed.Lookup(p.Topic, p.Partition); ok {
			if answer.Err != nil {
				return nil, fmt.Errorf("offset of consumer %s, partition %d: %w", consumer, p.Partition, answer.Err)
			}
			commit = offsets.ParseCommit(answer.At, answer.Metadata)
		}
		if first, end := passed(p, topicID, commit, stored); end != offsets.None {
			trails[p.Partition] = &trail{consumer: consumer, TopicReport: p, below: min(end, p.End), received: positions{}, excused: []OffsetRange{{To: first - 1}}}
		}
	}
	return trails, nil
}

// narrow limits a consumer's trails to the offsets above the proven ones and a slice of those, and notes how far they then are.
func (m *trailMarks) narrow(consumer string, trails map[int32]*trail, proven map[int32]trailMark, sliceSize int64) {
	past := func(t *trail) span { return span{t.Start, max(t.Start, min(proven[t.Partition].Below, t.below))} }
	var size int64
	for _, t := range trails {
		size += past(t).End - t.Start
	}
	runs := max(partsOf(size, max(sliceSize, 1)), 1)
	m.Consumers[consumer], m.SliceRuns = map[int32]trailMark{}, max(m.SliceRuns, runs)
	for number, t := range trails {
		slice, cursor := past(t).slice(proven[number].Slice, partsOf(past(t).End-t.Start, runs))
		t.windows, m.Consumers[consumer][number] = union(slice, span{past(t).End, t.below}), trailMark{Below: t.below, Slice: cursor}
	}
}

// reopened prepares earlier findings for this run. The end of the run applies their explanations again.
func reopened(earlier []Finding) []Finding {
	for i := range earlier {
		earlier[i].State = reconciliation.FindingOpen
	}
	return earlier
}

// decided returns the topic's id and its partitions. Each ends before its first open transaction, which may still be aborted.
func (r *run) decided(ctx context.Context, admin *ask.Admin, topic string) (id string, partitions []TopicReport, err error) {
	if partitions, err = r.partitions(ctx, []string{topic}); err != nil || len(partitions) == 0 {
		return "", nil, err
	}
	stable, err := admin.ListStableOffsets(ctx, topic)
	if err == nil {
		err = stable.Error()
	}
	if err != nil {
		return "", nil, fmt.Errorf("last stable offsets: %w", err)
	}
	for i, p := range partitions {
		if end, ok := stable.Lookup(topic, p.Partition); ok {
			partitions[i].End = min(p.End, end.Offset)
		}
	}
	details, err := admin.ListTopics(ctx, topic)
	if err == nil {
		err = details.Error()
	}
	if err != nil {
		return "", nil, fmt.Errorf("id of the topic: %w", err)
	}
	topicID := details[topic].ID
	return hex.EncodeToString(topicID[:]), partitions, nil
}

// passed returns the offsets, from first to before end, whose records the consumer must have received or skipped on purpose. An
// unsigned commit may be an operator's reset that the consumer has not seen yet, so it counts only as far as the stored offset. If
// nothing is known, end is offsets.None.
func passed(p TopicReport, topicID string, commit offsets.Commit, stored []storedOffset) (first, end int64) {
	at := slices.IndexFunc(stored, func(o storedOffset) bool { return o.partition == p.Partition && o.topicID == topicID && o.recordsSkips })
	switch {
	case commit.Signed() && at < 0: // this database does not know why the group began where it did
		return commit.Began, commit.At
	case commit.Signed():
		return 0, commit.At
	case at < 0:
		return 0, offsets.None
	case commit.At == offsets.None:
		return 0, stored[at].next
	}
	return 0, min(commit.At, stored[at].next)
}

// fillTrails reads what the database knows of a consumer's partitions. It must run after the group's offsets were read: a row
// commits before its offset does, so then no row is missed. With since, it reads only the rows from that time on.
func (r *run) fillTrails(ctx context.Context, trails map[int32]*trail, consumer, topic, topicID string, since *time.Time) error {
	if len(trails) == 0 {
		return nil
	}
	if err := r.caughtUp(ctx); err != nil {
		return err
	}
	var evidence struct {
		Words   [][3]int64 `json:"words"`
		Excused []excuse   `json:"excused"`
	}
	if err := r.survey(ctx, &evidence, skippedEvidenceSQL, consumer, topic, topicID, since); err != nil {
		return err
	}
	for _, word := range evidence.Words {
		if t := trails[int32(word[0])]; t != nil { //nolint:gosec // the column is an integer
			t.received[word[1]] = uint64(word[2]) //nolint:gosec // a bit pattern
		}
	}
	for _, excused := range evidence.Excused {
		if t := trails[excused.Partition]; t != nil {
			t.excuse(excused)
		}
	}
	return nil
}

// readHoles reads the holes of each partition, and returns the number of records. A hole may hold no record,
// because of compaction or a transaction, or a duplicate of an event that has its row under another offset.
func (r *run) readHoles(ctx context.Context, trails []*trail) (read int64, err error) {
	open, readers, holes := map[string]*partition{}, map[int32][]*trail{}, map[int32][]span{}
	for _, t := range trails {
		if own := t.holes(); len(own) > 0 {
			readers[t.Partition], holes[t.Partition] = append(readers[t.Partition], t), append(holes[t.Partition], own...)
		}
	}
	for number, list := range readers {
		p := &partition{part: &part{name: partitionName(list[0].Topic, number)}, TopicReport: list[0].TopicReport}
		if p.want(union(holes[number]...)) {
			open[p.name] = p
		}
	}
	if len(open) == 0 {
		return 0, nil
	}
	keep := func(_ *partition, k *kgo.Record) {
		read++
		for _, t := range readers[k.Partition] {
			t.note(k)
		}
	}
	err = r.readPartitions(ctx, open, records.Committed(), keep, func([]*partition) error {
		for _, t := range trails {
			if len(t.doubtful) == 0 {
				continue
			}
			var known []string
			if err := r.evidence(ctx, &known, skippedRecordsSQL, t.consumer, pq.Array(t.doubtfulIDs())); err != nil {
				return err
			}
			t.judge(known)
		}
		return nil
	})
	return read, err
}

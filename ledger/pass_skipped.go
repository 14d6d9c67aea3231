package ledger

import (
	"context"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/postgres"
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

// passSkipped finds records below a group's offset for which the inbox has no row. It covers the topics of other outboxes too.
func (r *run) passSkipped(ctx context.Context) error {
	consumers, topics := r.plan.pairs()
	stored, err := postgres.Collect(ctx, r.db, func(o *storedOffset) []any {
		return []any{&o.consumer, &o.topic, &o.partition, &o.topicID, &o.next, &o.recordsSkips}
	}, r.query(skippedOffsetsSQL), pq.Array(consumers), pq.Array(topics))
	if err != nil || len(stored) == 0 {
		return err
	}
	earlier, err := r.earlierSkips(ctx)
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
		err := walk(ctx, r, PassSkipped, topic, func(ctx context.Context, _ struct{}) (page, error) {
			found, err := r.skippedIn(ctx, kadm.NewClient(client), topic, byTopic[topic], before)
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

// earlierSkips returns this pass's findings in the newest run that is done.
func (r *run) earlierSkips(ctx context.Context) ([]Finding, error) {
	before, err := r.stored(ctx, "", true)
	if errors.Is(err, ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return findings(ctx, r.db, r.query(findingsSQL), before.id, KindSkipped, "", false, 0, math.MaxInt32)
}

// skippedIn checks one topic for all its consumers, so that it is read at most once.
func (r *run) skippedIn(ctx context.Context, admin *kadm.Client, topic string, stored map[string][]storedOffset, earlier []Finding) (page, error) {
	topicID, partitions, err := r.decided(ctx, admin, topic)
	if err != nil {
		return page{}, err
	}
	var trails []*trail
	for _, consumer := range slices.Sorted(maps.Keys(stored)) {
		committed, err := groupOffsets(ctx, admin, consumer)
		if err != nil {
			return page{}, err
		}
		own := map[int32]*trail{}
		for _, p := range partitions {
			commit := offsets.Commit{At: offsets.None}
			if answer, ok := committed.Lookup(topic, p.Partition); ok {
				if answer.Err != nil {
					return page{}, fmt.Errorf("offset of consumer %s, partition %d: %w", consumer, p.Partition, answer.Err)
				}
				commit = offsets.ParseCommit(answer.At, answer.Metadata)
			}
			if first, end := passed(p, topicID, commit, stored[consumer]); first < end {
				own[p.Partition] = &trail{
					consumer: consumer, TopicReport: p, below: min(end, p.End), received: positions{}, excused: []OffsetRange{{To: first - 1}},
				}
				trails = append(trails, own[p.Partition])
			}
		}
		if err := r.fillTrails(ctx, own, consumer, topic, topicID); err != nil {
			return page{}, fmt.Errorf("consumer %s: %w", consumer, err)
		}
	}
	var found page
	for _, f := range earlier {
		at := slices.IndexFunc(trails, func(t *trail) bool { return t.consumer == f.Consumer && t.Partition == *f.Partition })
		if at < 0 && f.State == FindingOpen || at >= 0 && trails[at].keeps(f) {
			found.findings = append(found.findings, f)
		}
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

// reopened prepares earlier findings for this run. The end of the run applies their explanations again.
func reopened(earlier []Finding) []Finding {
	for i := range earlier {
		earlier[i].State = FindingOpen
	}
	return earlier
}

// decided returns the topic's id and its partitions. Each ends before its first open transaction, which may still be aborted.
func (r *run) decided(ctx context.Context, admin *kadm.Client, topic string) (id string, partitions []TopicReport, err error) {
	if partitions, err = r.partitions(ctx, []string{topic}); err != nil || len(partitions) == 0 {
		return "", nil, err
	}
	stable, err := admin.ListCommittedOffsets(ctx, topic)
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
// unsigned commit may be an operator's reset that the consumer has not seen yet, so it counts only as far as the stored offset.
func passed(p TopicReport, topicID string, commit offsets.Commit, stored []storedOffset) (first, end int64) {
	at := slices.IndexFunc(stored, func(o storedOffset) bool { return o.partition == p.Partition && o.topicID == topicID && o.recordsSkips })
	switch {
	case commit.Signed() && at < 0: // this database does not know why the group began where it did
		return commit.Began, commit.At
	case commit.Signed():
		return 0, commit.At
	case at < 0:
		return 0, 0
	case commit.At == offsets.None:
		return 0, stored[at].next
	}
	return 0, min(commit.At, stored[at].next)
}

// fillTrails reads what the database knows of a consumer's partitions. It must run after the group's offsets were read: a row
// commits before its offset does, so then no row is missed.
func (r *run) fillTrails(ctx context.Context, trails map[int32]*trail, consumer, topic, topicID string) error {
	if len(trails) == 0 {
		return nil
	}
	if err := r.caughtUp(ctx); err != nil {
		return err
	}
	var evidence struct {
		Words   [][3]int64    `json:"words"`
		Excused []OffsetRange `json:"excused"`
	}
	if err := r.survey(ctx, &evidence, skippedEvidenceSQL, consumer, topic, topicID); err != nil {
		return err
	}
	for _, word := range evidence.Words {
		if t := trails[int32(word[0])]; t != nil { //nolint:gosec // the column is an integer
			t.received[word[1]] = uint64(word[2]) //nolint:gosec // a bit pattern
		}
	}
	for _, excused := range evidence.Excused {
		if t := trails[excused.Partition]; t != nil {
			t.excused = append(t.excused, excused)
		}
	}
	return nil
}

// readHoles reads each partition from its first hole to its last, and returns the number of records. A hole may hold no record,
// because of compaction or a transaction, or a copy of an event that has its row under another offset.
func (r *run) readHoles(ctx context.Context, trails []*trail) (records int64, err error) {
	open, readers := map[string]*partition{}, map[int32][]*trail{}
	for _, t := range trails {
		first, last, some := t.holes()
		if !some {
			continue
		}
		readers[t.Partition] = append(readers[t.Partition], t)
		name := partitionName(t.Topic, t.Partition)
		if open[name] == nil {
			open[name] = &partition{part: &part{name: name}, TopicReport: t.TopicReport, next: first}
			open[name].End = 0
		}
		open[name].next, open[name].End = min(open[name].next, first), max(open[name].End, last+1)
	}
	if len(open) == 0 {
		return 0, nil
	}
	keep := func(k *kgo.Record) {
		records++
		for _, t := range readers[k.Partition] {
			t.note(k)
		}
	}
	err = r.readPartitions(ctx, open, kgo.ReadCommitted(), keep, func([]*partition) error {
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
	return records, err
}

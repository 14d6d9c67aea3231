package ledger

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
)

//go:embed sql/topic.sql
var topicSQL string

// topicPlace is the offset where reading a partition continues.
type topicPlace struct {
	Next int64 `json:"next"`
}

// record holds the fields of a Kafka record that are compared with the outbox.
type record struct {
	topic             string
	partition         int32
	offset            int64
	eventID, key      *string
	hash              *string // of the payload, hexadecimal; nil = a tombstone
	aggregateType, id string
	version           int64
	eventType         string
	adoptedRow        string // the outbox row of a poison message or requeued copy, which has the event_id of its original
}

// passTopic reads all partitions at the same time, each up to its end offset in the plan.
func (r *run) passTopic(ctx context.Context) error {
	parts, err := r.parts(ctx, r.id, PassTopic)
	if err != nil {
		return err
	}
	open := map[string]*partition{}
	var done, total int64
	var empty []*part
	for _, t := range r.plan.Topics {
		name := partitionName(t.Topic, t.Partition)
		p := &partition{part: parts[partKey(PassTopic, name)], TopicReport: t, next: t.Start}
		if p.part == nil {
			p.part = &part{pass: PassTopic, name: name}
		}
		if len(p.place) > 0 {
			var place topicPlace
			if err := json.Unmarshal(p.place, &place); err != nil {
				return err
			}
			p.next = place.Next
		}
		total += t.End - t.Start
		done += p.counts.Rows
		switch {
		case p.finished:
		case p.next >= t.End:
			p.finish()
			empty = append(empty, p.part)
		default:
			open[name] = p
		}
	}
	if err := r.commit(ctx, empty, nil, nil); err != nil || len(open) == 0 {
		return err
	}
	var records []record
	keep := func(k *kgo.Record) { records = append(records, newRecord(k)) }
	return r.readPartitions(ctx, open, kgo.ReadUncommitted(), keep, func(touched []*partition) error {
		if err := r.lookUp(ctx, records, touched); err != nil {
			return err
		}
		done += int64(len(records))
		records = records[:0]
		r.progress(Progress{RunID: r.id, Pass: PassTopic, Done: done, Total: total})
		return nil
	})
}

func newRecord(k *kgo.Record) record {
	rec := record{topic: k.Topic, partition: k.Partition, offset: k.Offset}
	if id := header(k, event.IDKey); event.ValidateID(id) == nil {
		rec.eventID = &id
	}
	rec.key = text(k.Key)
	if k.Value != nil {
		sum := sha256.Sum256(k.Value)
		hash := hex.EncodeToString(sum[:])
		rec.hash = &hash
	}
	if version, err := strconv.ParseInt(header(k, event.AggregateVersionKey), 10, 64); err == nil && version > 0 {
		rec.aggregateType, rec.id, rec.version = header(k, event.AggregateTypeKey), header(k, event.AggregateIDKey), version
	}
	rec.eventType, rec.adoptedRow = header(k, event.TypeKey), header(k, "adopted_row")
	return rec
}

// header returns the record's last header of that name, if PostgreSQL can store it as text.
func header(k *kgo.Record, name string) string {
	for _, h := range slices.Backward(k.Headers) {
		if h.Key == name {
			if s := text(h.Value); s != nil {
				return *s
			}
			return ""
		}
	}
	return ""
}

func text(b []byte) *string {
	if b == nil || !utf8.Valid(b) || slices.Contains(b, 0) {
		return nil
	}
	s := string(b)
	return &s
}

// lookUp compares records with the outbox and stores what it found, with the places of the partitions.
func (r *run) lookUp(ctx context.Context, records []record, touched []*partition) error {
	var parts []*part
	for _, p := range touched {
		if !p.finished {
			place, err := json.Marshal(topicPlace{p.next})
			if err != nil {
				return err
			}
			p.place = place
		}
		parts = append(parts, p.part)
	}
	if len(parts) == 0 {
		return nil
	}
	positions, findings, err := r.compare(ctx, records)
	if err != nil {
		return err
	}
	return r.commit(ctx, parts, findings, positions)
}

func (r *run) compare(ctx context.Context, records []record) (positions []int64, findings []Finding, err error) {
	if len(records) == 0 {
		return nil, nil, nil
	}
	var (
		topics, types, ids, eventTypes, rows []string
		partitions, offsets, versions        []int64
		eventIDs, keys, hashes               []*string
	)
	for _, rec := range records {
		topics, partitions, offsets = append(topics, rec.topic), append(partitions, int64(rec.partition)), append(offsets, rec.offset)
		eventIDs, keys, hashes = append(eventIDs, rec.eventID), append(keys, rec.key), append(hashes, rec.hash)
		types, ids, versions = append(types, rec.aggregateType), append(ids, rec.id), append(versions, rec.version)
		eventTypes, rows = append(eventTypes, rec.eventType), append(rows, rec.adoptedRow)
	}
	var found struct {
		Positions []int64   `json:"positions"`
		Findings  []Finding `json:"findings"`
	}
	err = r.evidence(ctx, &found, topicSQL, r.watermark.Snapshot, pq.Array(topics), pq.Array(partitions), pq.Array(offsets), pq.Array(eventIDs),
		pq.Array(keys), pq.Array(hashes), pq.Array(types), pq.Array(ids), pq.Array(versions), pq.Array(eventTypes), pq.Array(rows))
	return found.Positions, found.Findings, err
}

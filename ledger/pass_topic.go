package ledger

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/transport/records"
)

var (
	//go:embed sql/topic_match.sql
	topicMatchSQL string
	//go:embed sql/topic.sql
	topicSQL string
)

// topicPlace is the progress in a partition.
type topicPlace struct {
	Next   int64  `json:"next"`  // the offset where reading continues
	Fresh  int64  `json:"fresh"` // the records that the base has not counted
	Ahead  *int64 `json:"ahead"` // the first record whose event was committed after the watermark
	Last   *seal  `json:"last"`
	Sealed bool   `json:"sealed,omitempty"` // the record of the base's seal is still there
}

// seal identifies the last record that a run read of a partition. The next run reads it again. A partition that was truncated and has
// grown since has another record there.
type seal struct {
	Offset int64  `json:"offset"`
	Sum    string `json:"sum"`
}

func (rec record) seal() *seal {
	return &seal{rec.offset, fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%d %x %s", rec.timestamp, rec.hash, rec.eventID)))}
}

// record holds the fields of a Kafka record that are compared with the outbox.
type record struct {
	in                *partition
	offset, timestamp int64
	eventID           string // "" = none that is valid
	key               *string
	hash              [sha256.Size]byte // of the payload
	tombstone         bool
	aggregateType, id string
	version           int64
	eventType         string
	adoptedRow        string // the outbox row of a poison or requeued message, which has the event_id of its original
	original          string // the event that the record is a poison message of
	named             bool   // it matches one of Config.Producers
	transactional     bool
	aborted           bool // it counts only for a seal
}

// passTopic reads the offsets of the run's scope, in all partitions at the same time.
func (r *run) passTopic(ctx context.Context) error {
	parts, err := r.parts(ctx, r.id, reconciliation.PassTopic)
	if err != nil {
		return err
	}
	flagged, err := r.current(ctx, reconciliation.KindPayloadMismatch, reconciliation.KindSecondID, reconciliation.KindExtraInTopic)
	if err != nil {
		return err
	}
	r.flagged = map[string][]Finding{}
	for _, f := range flagged {
		r.flagged[f.Subject] = append(r.flagged[f.Subject], f)
	}
	open := map[string]*partition{}
	var done, total int64
	var empty []*partition
	for _, t := range r.plan.Topics {
		name := partitionName(t.Topic, t.Partition)
		p := &partition{part: parts[partKey(reconciliation.PassTopic, name)], TopicReport: t}
		if p.part == nil {
			p.part = &part{pass: reconciliation.PassTopic, name: name}
		}
		if p.topicPlace, err = placeOf[topicPlace](p.part); err != nil {
			return err
		}
		total += r.plan.Offsets[name].size()
		done += p.counts.Rows
		switch {
		case p.finished:
		case p.want(r.plan.Offsets[name]):
			open[name] = p
		default:
			empty = append(empty, p)
		}
	}
	if err := r.lookUp(ctx, nil, empty); err != nil || len(open) == 0 {
		return err
	}
	return r.readRecords(ctx, open, func(records []record, touched []*partition) error {
		if err := r.follow(records); err != nil {
			return err
		}
		if err := r.lookUp(ctx, records, touched); err != nil {
			return err
		}
		done += int64(len(records))
		r.progress(Progress{RunID: r.id, Pass: reconciliation.PassTopic, Done: done, Total: total})
		return nil
	})
}

func (r *run) readRecords(ctx context.Context, open map[string]*partition, page func([]record, []*partition) error) error {
	var read []record
	keep := func(p *partition, k *kgo.Record) {
		rec := newRecord(p, k)
		rec.named = producers(r.config.Producers).wrote(k)
		read = append(read, rec)
	}
	return r.readPartitions(ctx, open, records.Written(), keep, func(touched []*partition) error {
		defer func() { read = read[:0] }()
		if err := r.markAborted(ctx, read); err != nil {
			return err
		}
		return page(read, touched)
	})
}

// follow counts the new records and seals their partitions. It returns a doubt if a record contradicts the base's seal.
func (r *run) follow(records []record) error {
	var then partitionMark
	for i, rec := range records {
		if r.plan.Base != nil && (i == 0 || records[i-1].in != rec.in) {
			then = r.plan.Base.Partitions[rec.in.name]
		}
		if then.Last != nil && then.Last.Offset == rec.offset {
			if rec.in.Sealed = *then.Last == *rec.seal(); !rec.in.Sealed {
				return doubt("partition " + rec.in.name + " was truncated")
			}
		}
		if rec.offset >= then.End && !rec.aborted {
			rec.in.Fresh++
		}
		if i == len(records)-1 || records[i+1].in != rec.in {
			rec.in.Last = rec.seal()
		}
	}
	return nil
}

// recorded is a set of events that have a record in a topic.
type recorded map[topicEvent]bool

type topicEvent struct{ topic, eventID string }

func (s recorded) has(m missingEvent) bool { return s[topicEvent{m.Topic, m.EventID}] }

// readEarlier looks for the records of events below the offsets that the run has read. Such an event is in the slice, was restored, or
// has a wrong receipt. It returns the events whose records it has read, and reads no offset twice.
func (r *run) readEarlier(ctx context.Context, missing []missingEvent) (recorded, error) {
	read := recorded{}
	if r.plan.Base == nil || len(missing) == 0 {
		return read, nil
	}
	open := map[string]*partition{}
	for _, t := range r.plan.Topics {
		name := partitionName(t.Topic, t.Partition)
		proven := span{t.Start, r.plan.Base.Partitions[name].Next}
		var wanted []span
		for _, m := range missing {
			switch {
			case !m.New || m.Topic != t.Topic:
			case m.Partition == nil || m.Offset == nil: // the publisher did not tell
				if r.readEarly[name].size() < proven.End-proven.First {
					wanted = append(wanted, proven)
				}
			case *m.Partition == t.Partition && !r.readEarly[name].has(*m.Offset):
				wanted = append(wanted, span{*m.Offset, *m.Offset + 1})
			}
		}
		p := &partition{part: &part{name: name}, TopicReport: t}
		if p.want(union(wanted...).within(proven.First, proven.End)) {
			open[name], r.readEarly[name] = p, union(slices.Concat(p.wanted, r.readEarly[name])...)
		}
	}
	if len(open) == 0 {
		return read, nil
	}
	err := r.readRecords(ctx, open, func(records []record, _ []*partition) error {
		for _, rec := range withoutAborted(records) {
			read[topicEvent{rec.in.Topic, rec.eventID}], read[topicEvent{rec.in.Topic, rec.adoptedRow}] = true, true
		}
		return r.lookUp(ctx, records, nil)
	})
	if err != nil {
		return nil, err
	}
	return read, r.caughtUp(ctx)
}

func newRecord(p *partition, k *kgo.Record) record {
	rec := record{in: p, offset: k.Offset, timestamp: k.Timestamp.UnixMilli(), key: text(k.Key), hash: sha256.Sum256(k.Value), tombstone: k.Value == nil}
	if id := headerOf(k, event.IDKey); naming.ValidateID(id) == nil {
		rec.eventID = id
	}
	if version, err := strconv.ParseInt(headerOf(k, event.AggregateVersionKey), 10, 64); err == nil && version > 0 {
		rec.aggregateType, rec.id, rec.version = headerOf(k, event.AggregateTypeKey), headerOf(k, event.AggregateIDKey), version
	}
	rec.transactional = k.Attrs.IsTransactional()
	rec.eventType, rec.adoptedRow = headerOf(k, event.TypeKey), headerOf(k, "adopted_row")
	rec.original = header.OriginalOf(rec.eventID, func(key string) string { return headerOf(k, key) })
	return rec
}

// headerOf returns the record's last header of that name, if PostgreSQL can store it as text.
func headerOf(k *kgo.Record, name string) string {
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
	if len(records) == 0 && len(touched) == 0 {
		return nil
	}
	positions, others, err := r.match(ctx, withoutAborted(records))
	if err != nil {
		return err
	}
	found, err := r.compare(ctx, others)
	if err != nil {
		return err
	}
	found.Findings = r.withoutOthersRecords(found.Findings, others)
	var parts []*part
	for _, p := range touched {
		if first, ok := found.Ahead[p.name]; ok && p.Ahead == nil {
			p.Ahead = &first
		}
		if p.place, err = json.Marshal(p.topicPlace); err != nil {
			return err
		}
		parts = append(parts, p.part)
	}
	return r.commit(ctx, parts, found.Findings, func(tx *sql.Tx) error {
		if err := r.clear(ctx, tx, r.clearedRecords(records, found.Findings)); err != nil {
			return err
		}
		return r.see(ctx, tx, append(positions, found.Positions...))
	})
}

// clearedRecords returns the current findings about these records that the run has not found again. Another record at the same offset
// clears nothing.
func (r *run) clearedRecords(records []record, found []Finding) (cleared []Finding) {
	if len(r.flagged) == 0 {
		return nil
	}
	again := map[string]string{}
	for _, f := range found {
		again[f.Subject] = f.Kind
	}
	for _, rec := range records {
		subject := rec.in.name + "/" + strconv.FormatInt(rec.offset, 10)
		for _, f := range r.flagged[subject] {
			if again[subject] != f.Kind && (f.EventID == rec.eventID || f.EventID != "" && f.EventID == rec.adoptedRow) {
				cleared = append(cleared, f)
			}
		}
	}
	return cleared
}

// match returns the positions of the events of ordinary records, and the other records. It sends little, because nearly all are
// ordinary.
func (r *run) match(ctx context.Context, records []record) (positions []int64, others []record, err error) {
	if len(records) == 0 {
		return nil, nil, nil
	}
	halves, err := halved(len(records), func(first, end int) ([]int64, error) { return r.positionsOf(ctx, records[first:end]) })
	if err != nil {
		return nil, nil, err
	}
	for i, position := range slices.Concat(halves...) {
		if rec := records[i]; position < 0 || rec.tombstone || rec.adoptedRow != "" {
			others = append(others, rec)
		} else {
			positions = append(positions, position)
		}
	}
	return positions, others, nil
}

// positionsOf returns for each record the position of its event, or -1.
func (r *run) positionsOf(ctx context.Context, records []record) (positions []int64, err error) {
	var topics []string
	ids, numbers, hashes := make([]string, len(records)), make([]int64, len(records)), make([]byte, 0, len(records)*sha256.Size)
	for i, rec := range records {
		if len(topics) == 0 || topics[len(topics)-1] != rec.in.Topic {
			topics = append(topics, rec.in.Topic)
		}
		ids[i], numbers[i], hashes = rec.eventID, int64(len(topics)), append(hashes, rec.hash[:]...)
	}
	// The arrays go as text. Given a pq.Array, pgx would parse its text and encode it again.
	idList, idErr := pq.StringArray(ids).Value()
	numberList, numberErr := pq.Int64Array(numbers).Value()
	if err := cmp.Or(idErr, numberErr); err != nil {
		return nil, err
	}
	err = r.evidence(ctx, &positions, topicMatchSQL, r.watermark.Snapshot, pq.Array(topics), idList, numberList, hashes)
	return positions, err
}

// compared is the result of topic.sql.
type compared struct {
	Positions []int64          `json:"positions"`
	Ahead     map[string]int64 `json:"ahead"`
	Findings  []Finding        `json:"findings"`
}

func (r *run) compare(ctx context.Context, records []record) (found compared, err error) {
	if len(records) == 0 {
		return found, nil
	}
	var (
		topics, types, ids, eventTypes, rows, originals []string
		partitions, offsets, versions                   []int64
		eventIDs, hashes                                []sql.NullString
		keys                                            []*string
	)
	for _, rec := range records {
		topics, partitions, offsets = append(topics, rec.in.Topic), append(partitions, int64(rec.in.Partition)), append(offsets, rec.offset)
		eventIDs, keys = append(eventIDs, sql.NullString{String: rec.eventID, Valid: rec.eventID != ""}), append(keys, rec.key)
		hashes = append(hashes, sql.NullString{String: hex.EncodeToString(rec.hash[:]), Valid: !rec.tombstone})
		types, ids, versions = append(types, rec.aggregateType), append(ids, rec.id), append(versions, rec.version)
		eventTypes, rows, originals = append(eventTypes, rec.eventType), append(rows, rec.adoptedRow), append(originals, rec.original)
	}
	err = r.evidence(ctx, &found, topicSQL, r.watermark.Snapshot, pq.Array(topics), pq.Array(partitions), pq.Array(offsets), pq.Array(eventIDs),
		pq.Array(keys), pq.Array(hashes), pq.Array(types), pq.Array(ids), pq.Array(versions), pq.Array(eventTypes), pq.Array(rows), pq.Array(originals))
	return found, err
}

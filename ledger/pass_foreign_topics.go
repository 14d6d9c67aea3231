package ledger

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/transport/records"
)

//go:embed sql/inputs.sql
var inputsSQL string

// InputReport describes a consumer of this database in a topic that others write, alone or together with this outbox. Their events
// are no operations of the run, so these numbers are in no category. They are read during the run, after its watermark.
//
// A run compares the offsets that the consumer has passed with its inbox, and reports "skipped" and "behind_log". That needs a
// consumer that stores its offsets, as a pipeline does, and the privilege to read the topic. Otherwise Checked is false.
type InputReport struct {
	Consumer string `json:"consumer"`
	Topic    string `json:"topic"`
	Checked  bool   `json:"checked"`

	Passed   int64 `json:"passed"`   // offsets that the topic still has and the consumer has passed
	Awaiting int64 `json:"awaiting"` // offsets that the topic has and the consumer has yet to read
	Reset    int64 `json:"reset"`    // offsets that an operator has moved the group past; they are no finding

	Dead    int64 `json:"dead"` // events in that state
	Parked  int64 `json:"parked"`
	Blocked int64 `json:"blocked"`
}

// isInput reports whether others write to the topic.
func (r *run) isInput(topic string) bool {
	_, own := r.plan.Proof.Topics[topic]
	return r.plan.Broker != postgresBroker && (!own || producers(r.config.Producers).share(topic))
}

// inputs reports on the consumers of the topics that others write.
func (r *run) inputs(ctx context.Context, tx *sql.Tx, next proof) ([]InputReport, error) {
	var consumers, topics []string
	for _, reader := range next.Readers {
		if reader.Witness == "" && !reader.Forgotten && r.isInput(reader.Topic) {
			consumers, topics = append(consumers, reader.Consumer), append(topics, reader.Topic)
		}
	}
	if len(consumers) == 0 {
		return nil, nil
	}
	list, err := postgres.Collect(ctx, tx, func(i *InputReport) []any {
		return []any{&i.Consumer, &i.Topic, &i.Reset, &i.Dead, &i.Parked, &i.Blocked}
	},
		r.query(inputsSQL), pq.Array(consumers), pq.Array(topics))
	for i := range list {
		input := &list[i]
		marks := next.Trails[input.Topic]
		var own map[int32]trailMark
		if own, input.Checked = marks.Consumers[input.Consumer]; !input.Checked {
			continue
		}
		for number, kept := range marks.Kept {
			below := min(max(own[number].Below, kept.First), kept.End)
			input.Passed, input.Awaiting = input.Passed+below-kept.First, input.Awaiting+kept.End-below
		}
	}
	return list, err
}

// losses is what a run knows of the records that Kafka deleted from a partition before a consumer had read them. The outbox
// cannot tell which records those were, so each run hands this on to the next.
type losses struct {
	Checked int64 `json:"checked,omitempty"` // a run has compared the offsets before it with the inbox
	Lost    spans `json:"lost,omitempty"`
}

// pastLosses is what the newest run that is done knows of a topic.
type pastLosses struct {
	trailMarks
	topic    string
	findings []Finding // of reconciliation.KindBehindLog
	named    []Finding // the same of this run: the event pass has found events of this outbox among the lost records
}

// pastLosses reads the marks from the previous run's part, so they outlive the proof.
func (r *run) pastLosses(ctx context.Context, topic string) (past pastLosses, err error) {
	past.topic = topic
	elsewhere := func(f Finding) bool { return f.Topic != topic }
	if past.named, err = findings(ctx, r.db, r.query(reconciliation.FindingsSQL), r.id, reconciliation.KindBehindLog, "", false, 0, math.MaxInt32); err != nil {
		return past, err
	}
	if past.findings, err = r.current(ctx, reconciliation.KindBehindLog); err != nil {
		return past, err
	}
	past.named, past.findings = slices.DeleteFunc(past.named, elsewhere), slices.DeleteFunc(past.findings, elsewhere)
	before, err := r.stored(ctx, "", true)
	if errors.Is(err, reconciliation.ErrNotFound) {
		return past, nil
	}
	if err != nil {
		return past, err
	}
	parts, err := r.parts(ctx, before.id, reconciliation.PassSkipped)
	if p := parts[partKey(reconciliation.PassSkipped, topic)]; err == nil && p != nil {
		past.trailMarks, err = placeOf[trailMarks](p)
	}
	return past, err
}

// lostInputs finds the records that the topic deleted before its consumers had read them, and notes them in marks.
func (r *run) lostInputs(ctx context.Context, past pastLosses, marks trailMarks, trails []*trail) (found []Finding, err error) {
	for _, t := range trails {
		var then losses
		if past.TopicID == marks.TopicID {
			then = past.Consumers[t.consumer][t.Partition].losses
		}
		lost, err := r.lostOf(ctx, t, then)
		if err != nil {
			return nil, err
		}
		mark := marks.Consumers[t.consumer][t.Partition]
		mark.Checked = min(max(then.Checked, t.below), t.End)
		for _, s := range lost {
			f := t.behindLog(s)
			settled := func(e Finding) bool {
				return e.Subject == f.Subject && e.State == reconciliation.FindingExplained && s.End <= t.below
			}
			if slices.ContainsFunc(past.findings, settled) {
				continue
			}
			mark.Lost = append(mark.Lost, s)
			if !slices.ContainsFunc(past.named, func(e Finding) bool { return e.Consumer == t.consumer && *e.Partition == t.Partition }) {
				found = append(found, f)
			}
		}
		marks.Consumers[t.consumer][t.Partition] = mark
	}
	if _, own := r.plan.Proof.Topics[past.topic]; !own {
		found = append(found, past.uncheckable(marks, trails)...)
	}
	return found, nil
}

// uncheckable returns the open findings that this run cannot check, as after the topic was recreated. They stay until explained.
func (past pastLosses) uncheckable(marks trailMarks, trails []*trail) []Finding {
	return slices.DeleteFunc(slices.Clone(past.findings), func(f Finding) bool {
		checked := past.TopicID == marks.TopicID && past.Consumers[f.Consumer][*f.Partition].Lost.has(*f.Offset) &&
			slices.ContainsFunc(trails, func(t *trail) bool { return t.consumer == f.Consumer && t.Partition == *f.Partition })
		return checked || f.State != reconciliation.FindingOpen || marks.Consumers[f.Consumer] == nil
	})
}

// lostOf returns the deleted offsets of a partition that the consumer lacks. An earlier loss ends when all its offsets have rows.
func (r *run) lostOf(ctx context.Context, t *trail, then losses) (spans, error) {
	passed := t.unaccounted(span{then.Checked, min(t.below, t.Start)})
	// Compaction and transactions leave holes too. A consumer that misses records continues at the first offset, so only a longer
	// hole that ends there is a loss in any case.
	landing := func(s span) bool { return !t.Compacted && s.End == t.Start && s.End-s.First > 1 }
	if slices.ContainsFunc(passed, func(s span) bool { return !landing(s) }) {
		switch dense, err := r.dense(ctx, t.TopicReport); {
		case err != nil:
			return nil, err
		case !dense:
			passed = slices.DeleteFunc(passed, func(s span) bool { return !landing(s) })
		}
	}
	lasting := slices.DeleteFunc(slices.Clone(then.Lost), func(s span) bool { return t.received.hasAll(s) })
	lost := union(slices.Concat(lasting, passed, t.unaccounted(span{max(then.Checked, t.below), t.Start}))...)
	if len(lost) > maxGaps {
		lost = append(lost[:maxGaps-1], span{lost[maxGaps-1].First, lost[len(lost)-1].End})
	}
	return lost, nil
}

// denseSample is how many records tell whether a partition's producers use transactions.
const denseSample = 1000

// dense reports whether each offset of the partition had a record for consumers, as far as its oldest records show.
func (r *run) dense(ctx context.Context, of TopicReport) (bool, error) {
	p := &partition{part: &part{name: partitionName(of.Topic, of.Partition)}, TopicReport: of}
	if of.Compacted || !p.want(spans{{of.Start, of.Start + denseSample}}) {
		return false, nil
	}
	sample, plain := p.wanted.size(), int64(0)
	err := r.readPartitions(ctx, map[string]*partition{p.name: p}, records.Written(), func(_ *partition, k *kgo.Record) {
		if !k.Attrs.IsTransactional() {
			plain++
		}
	}, func([]*partition) error { return nil })
	return plain == sample, err
}

// unaccounted returns the offsets of a window that have no inbox row, and were neither skipped on purpose nor read under another id.
func (t *trail) unaccounted(window span) (holes spans) {
	var excused []span
	for _, e := range slices.Concat(t.excused, t.moved) {
		excused = append(excused, span{e.From, e.To + 1})
	}
	for _, s := range union(excused...).missing(window) {
		for offset := s.First; offset < s.End; {
			next := offset + 1
			if offset&63 == 0 && t.received[offset>>6] == 0 {
				next = min(offset+64, s.End)
			}
			switch last := len(holes) - 1; {
			case t.received.has(offset):
			case last >= 0 && holes[last].End == offset:
				holes[last].End = next
			default:
				holes = append(holes, span{offset, next})
			}
			offset = next
		}
	}
	return holes
}

func (p positions) hasAll(s span) bool {
	for n := s.First; n < s.End; n++ {
		if !p.has(n) {
			return false
		}
	}
	return true
}

func (t *trail) behindLog(lost span) Finding {
	return Finding{
		Kind: reconciliation.KindBehindLog, Subject: fmt.Sprintf("%s/%s/%d/%d", t.consumer, t.Topic, t.Partition, lost.First),
		Consumer: t.consumer, Topic: t.Topic, Partition: &t.Partition, Offset: &lost.First,
		Detail: fmt.Sprintf("the topic deleted offsets %d to %d before the consumer had read them", lost.First, lost.End-1),
	}
}

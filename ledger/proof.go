package ledger

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger/internal/witness"
)

// The proof is checked in two ways. A run rereads the last proven record of each partition, its seal. It also looks for each event of the
// rolling slice, the old part that it checks again, at the offset of its receipt. If either record is gone, and has neither expired nor
// been compacted, the run drops the proof.

var (
	//go:embed sql/plan_past.sql
	planPastSQL string
	//go:embed sql/proof_stage.sql
	proofStageSQL string
	//go:embed sql/proof_tallies.sql
	proofTalliesSQL string
	//go:embed sql/proof_sums.sql
	proofSumsSQL string
	//go:embed sql/proof_store.sql
	proofStoreSQL string
	//go:embed sql/proof_drop.sql
	proofDropSQL string
)

const proofMissedSQL = `select exists (select from {{schema}}.ledger_finding where run_id = $1::uuid and kind = 'missing_in_topic' and subject = $2::text)`

// proof says how far a run that is done has checked everything. Each event in its snapshot is either counted in ledger_tally or
// listed in ledger_exception. The fields named Slice say where the next run continues to read the past again.
type proof struct {
	Broker    string    `json:"broker,omitempty"`
	RunID     string    `json:"run_id"`
	Snapshot  string    `json:"snapshot"`
	Watermark time.Time `json:"watermark"`
	Horizon   time.Time `json:"horizon"` // rows that the snapshot cannot see were written after it

	Top       int64     `json:"top"`    // the highest position when the run began
	Events    int64     `json:"events"` // in the tallies
	Slice     int64     `json:"slice"`  // a block; 0 = start at the top
	Objective Objective `json:"objective"`

	Topics     map[string]string        `json:"topics"` // Kafka's id of each; "" = the topic does not exist
	Partitions map[string]partitionMark `json:"partitions"`
	Readers    []topicReader            `json:"readers"`
	Witnesses  map[string]witness.Mark  `json:"witnesses,omitempty"`
	InboxSlice inboxPlace               `json:"inbox_slice"`
	Trails     map[string]trailMarks    `json:"trails"` // by topic
	Sources    map[string]sourceMark    `json:"sources"`
	Targets    map[string]string        `json:"targets"` // the definition of each
	Producers  string                   `json:"producers,omitempty"`
	// Moved has, for a topic whose records are not where their receipts say, the position up to which that is so.
	Moved map[string]int64 `json:"moved,omitempty"`
}

// partitionMark says how far a partition is proven.
type partitionMark struct {
	TopicReport
	Next  int64 `json:"next"` // End, or the first record whose event was committed after the watermark
	Last  *seal `json:"last"`
	Slice int64 `json:"slice"`
}

// topicReader is a consumer with one of its topics. Events are settled without a forgotten one.
type topicReader struct {
	Consumer  string `json:"consumer"`
	Topic     string `json:"topic"`
	Witness   string `json:"witness,omitempty"` // who answers for it; "" = the inbox of this database
	Forgotten bool   `json:"forgotten,omitempty"`
	Cursor    bool   `json:"cursor,omitempty"` // it reads the log, so it is owed the events from before its start too
}

// doubt is a reason why the proof does not hold.
type doubt string

func (d doubt) Error() string { return string(d) }

// checkBase returns a doubt if the run cannot build on its base. It also decides whether the run proves the events that are too old to
// count. Only retention needs that, so the run saves the work if events are kept for ever.
func (r *run) checkBase(ctx context.Context) error {
	var past struct {
		KeptForever bool `json:"kept_forever"`
		BaseWhole   bool `json:"base_whole"`
		BaseForgot  bool `json:"base_forgot"`
	}
	base := r.plan.Base
	var baseID *string
	if base != nil {
		baseID = &base.RunID
	}
	if err := r.fromPrimary(ctx, &past, planPastSQL, baseID); err != nil {
		return err
	}
	r.plan.Whole = !past.KeptForever
	switch {
	case base == nil:
		return nil
	case past.BaseForgot:
		return doubt("the run of an older program has dropped an open finding")
	case r.plan.Whole && !past.BaseWhole:
		return doubt("the last run has not proven the oldest events")
	}
	return base.holds(r.plan)
}

// holds returns a doubt if the topics or their consumers have changed in a way that concerns proven events.
func (p *proof) holds(now plan) error {
	if p.Broker != now.Broker {
		return doubt("the broker has changed")
	}
	if p.Producers != now.Producers {
		return doubt("the named producers have changed")
	}
	partitions := map[string]TopicReport{}
	for _, t := range now.Topics {
		partitions[partitionName(t.Topic, t.Partition)] = t
	}
	filled := map[string]bool{}
	for topic := range p.Topics { // only Kafka shows that a topic is empty
		filled[topic] = now.Broker != kafkaBroker || now.LogClosedAt != nil
	}
	for name, then := range p.Partitions {
		switch {
		case then.End == 0:
			continue
		case p.Topics[then.Topic] == "" && now.Proof.Topics[then.Topic] != "":
			return doubt("topic " + then.Topic + " had no id when the last run began")
		case now.Proof.Topics[then.Topic] != p.Topics[then.Topic]:
			return doubt("topic " + then.Topic + " was deleted or recreated")
		case partitions[name].End < then.End:
			return doubt("partition " + name + " was truncated")
		}
		filled[then.Topic] = true
	}
	changed := map[topicReader]bool{}
	for _, reader := range p.Readers {
		changed[reader] = true
	}
	for _, reader := range now.Proof.Readers {
		changed[reader] = !changed[reader]
	}
	for reader, is := range changed {
		if is && filled[reader.Topic] {
			return doubt("the consumers of topic " + reader.Topic + " have changed")
		}
	}
	return nil
}

// dropProof makes the run start again without a proof. It keeps its watermark.
func (r *run) dropProof(ctx context.Context, reason doubt) error {
	r.logger.Info("Reconciliation reads everything again", watermill.LogFields{"run_id": r.id, "reason": string(reason)})
	r.floor, r.plan.Base, r.plan.Ready, r.plan.Read = nil, nil, false, false
	return r.fenced(ctx, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, r.query(proofDropSQL), r.id)
		return err
	})
}

// definition identifies what a source or target reads, so that a changed one is read whole.
func definition(of any) string {
	var parts []string
	if s, ok := of.(Source); ok {
		parts = append(parts, s.AggregateTypes()...)
	}
	if t, ok := of.(Target); ok {
		parts = append(parts, t.Consumer(), t.AggregateType())
	}
	switch of := of.(type) {
	case SQLSource:
		parts = append(parts, of.Query)
	case queryTarget:
		parts = append(parts, of.SQL())
	}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", parts)))
}

// staged is what a page adds to the next proof. Tallies and exceptions are rows of their tables, as JSON arrays.
type staged struct {
	Tallies    json.RawMessage `json:"tallies"`
	Exceptions json.RawMessage `json:"exceptions"`

	source     string
	operations []openOperation
}

func (r *run) stage(ctx context.Context, tx *sql.Tx, list []staged) error {
	for _, s := range list {
		args := []any{r.id, s.source}
		for _, rows := range []any{s.Tallies, s.Exceptions, s.operations} {
			document, err := json.Marshal(rows)
			if err != nil {
				return err
			}
			args = append(args, string(document))
		}
		if _, err := tx.ExecContext(ctx, r.query(proofStageSQL), args...); err != nil {
			return err
		}
	}
	return nil
}

// nextProof completes the plan's proof with the places at which the passes ended.
func (r *run) nextProof(parts map[string]*part) (proof, error) {
	next := r.plan.Proof
	next.RunID, next.Snapshot, next.Watermark, next.Horizon = r.id, r.watermark.Snapshot, r.watermark.Time, r.plan.Horizon
	next.Partitions, next.Trails, next.Sources = maps.Clone(next.Partitions), map[string]trailMarks{}, map[string]sourceMark{}
	for _, t := range r.plan.Topics {
		name := partitionName(t.Topic, t.Partition)
		place, err := placeOf[topicPlace](parts[partKey(reconciliation.PassTopic, name)])
		if err != nil {
			return next, err
		}
		mark := partitionMark{TopicReport: t, Next: t.End, Last: place.Last, Slice: next.Partitions[name].Slice}
		mark.Records = place.Fresh
		if base := r.plan.Base; base != nil { // it takes each expired offset for a record
			then := base.Partitions[name]
			mark.Records = min(mark.Records+max(then.Records-(t.Start-then.Start), 0), t.End-t.Start)
		}
		if place.Ahead != nil {
			mark.Next = *place.Ahead
		}
		next.Partitions[name] = mark
	}
	for _, p := range parts {
		var err error
		switch p.pass {
		case reconciliation.PassInbox:
			var place inboxPlaces
			place, err = placeOf[inboxPlaces](p)
			next.InboxSlice = place.All
		case reconciliation.PassSkipped:
			next.Trails[p.name], err = placeOf[trailMarks](p)
		case reconciliation.PassOperation:
			var place sourcePlace
			place, err = placeOf[sourcePlace](p)
			next.Sources[p.name] = place.sourceMark
		}
		if err != nil {
			return next, err
		}
	}
	return next, nil
}

// continued lists the sources whose earlier tallies still count.
func (p proof) continued() []string {
	return slices.DeleteFunc(slices.AppendSeq([]string{}, maps.Keys(p.Sources)), func(name string) bool { return p.Sources[name].Whole })
}

// addTallies puts the run's tallies into the proof. It returns the sums of all tallies by source, where "" is the outbox.
func (r *run) addTallies(ctx context.Context, tx *sql.Tx, next proof) (map[string]counts, error) {
	bounds := []int64{}
	for _, s := range r.plan.Positions {
		bounds = append(bounds, s.First>>tallyBits, s.End>>tallyBits)
	}
	if _, err := tx.ExecContext(ctx, r.query(proofTalliesSQL), r.id, pq.Array(bounds), pq.Array(next.continued()), r.since); err != nil {
		return nil, err
	}
	sums := map[string]counts{}
	err := postgres.Each(ctx, tx, r.query(proofSumsSQL), []any{pq.Array(r.covered()), r.objectiveSince()}, func(scan postgres.Scan) error {
		var (
			source, consumer, state string
			covered                 bool
			c                       counts
		)
		if err := scan(&source, &consumer, &state, &covered, &c.Events, &c.Published, &c.Late); err != nil {
			return err
		}
		states := map[string]int64{state: c.Events}
		switch {
		case consumer != "":
			c = counts{Consumers: map[string]map[string]int64{consumer: states}}
		case !covered:
			c.States, c.Operations = states, c.Events
		}
		sum := sums[source]
		sum.add(c)
		sums[source] = sum
		return nil
	})
	return sums, err
}

// objectiveSince returns where the objective's window begins.
func (r *run) objectiveSince() time.Time {
	return r.watermark.Time.Add(-r.plan.Proof.Objective.Window.Truncate(time.Millisecond))
}

func (r *run) storeProof(ctx context.Context, tx *sql.Tx, next proof) error {
	if err := r.noteMoved(ctx, tx, &next); err != nil {
		return err
	}
	marks, err := json.Marshal(next)
	if err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, r.query(proofStoreSQL), r.id, string(marks))
	return err
}

// checkSeals returns a doubt if the topic pass went past the offset of a seal without seeing its record. A transaction's marker may
// have that offset now.
func (r *run) checkSeals(ctx context.Context) error {
	if r.plan.Base == nil {
		return nil
	}
	parts, err := r.parts(ctx, r.id, reconciliation.PassTopic)
	if err != nil {
		return err
	}
	for _, t := range r.plan.Topics {
		name := partitionName(t.Topic, t.Partition)
		then := r.plan.Base.Partitions[name]
		place, err := placeOf[topicPlace](parts[partKey(reconciliation.PassTopic, name)])
		if err != nil {
			return err
		}
		if then.Last != nil && !place.Sealed && then.Last.Offset >= t.Start && !t.Compacted && !then.Compacted {
			return doubt("partition " + name + " was truncated")
		}
	}
	return nil
}

// checkUnseen returns a doubt if a proven event is not at the offset of its receipt, unless that offset has expired meanwhile. Only
// reading everything shows whether the topic has the event elsewhere.
func (r *run) checkUnseen(ctx context.Context, unseen []missingEvent) error {
	if len(unseen) == 0 {
		return nil
	}
	now, err := r.partitions(ctx, r.topicNames())
	if err != nil {
		return err
	}
	for _, m := range unseen {
		if !slices.ContainsFunc(now, func(p TopicReport) bool {
			return p.Topic == m.Topic && p.Partition == *m.Partition && p.Start > *m.Offset
		}) {
			r.plan.Suspect = &m.Finding
			return doubt(fmt.Sprintf("event %s is not at offset %d of partition %s", m.EventID, *m.Offset, partitionName(m.Topic, *m.Partition)))
		}
	}
	return nil
}

// noteMoved notes in the proof if the suspect event is in its topic after all, as after a move to a mirror. Otherwise each slice would
// make its run read everything.
func (r *run) noteMoved(ctx context.Context, tx *sql.Tx, next *proof) error {
	suspect := r.plan.Suspect
	if suspect == nil {
		return nil
	}
	var missing bool
	if err := tx.QueryRowContext(ctx, r.query(proofMissedSQL), r.id, suspect.EventID).Scan(&missing); err != nil || missing {
		return err
	}
	next.Moved = maps.Collect(maps.All(next.Moved))
	next.Moved[suspect.Topic] = next.Top
	return nil
}

package carriers

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/lease"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/outbox"
)

var (
	//go:embed sql/survey.sql
	surveySQL string
	//go:embed sql/settle.sql
	settleSQL string
	//go:embed sql/repaired.sql
	repairedSQL string
	//go:embed sql/quarantine.sql
	quarantineSQL string
)

const (
	// settleLimit is the most records that one statement looks up.
	settleLimit = 5000

	// A record is younger than its event, but another clock has dated it. So a topic is read from a while before its oldest event
	// without a receipt. The second search, before an event counts as lost, allows for more.
	firstMargin  = 30 * time.Second
	secondMargin = 5 * time.Minute

	// surveyShare keeps the surveys of a large backlog to a fifth of the time.
	surveyShare = 5
	// countEvery is the pause between two counts of the topics' partitions, in intervals.
	countEvery = 10
)

var errNeverArrived = errors.New(`the event is not in its topic, although Debezium has passed it or has lost its slot: ` +
	`run "millrace reconcile run", then "millrace reconcile repair"`)

// reading is the state of Receipts under one lease.
type reading struct {
	*Receipts
	lease    *lease.Row
	anchor   string
	topics   *topics
	surveyAt time.Time

	counted map[string]int32 // by topic, the number of partitions that was last compared with the confirmed one
	countAt time.Time

	checkpoint checkpoint
	searched   bool // the topics were read again for the checkpoint
}

// checkpoint is a snapshot with a position in the WAL after all its commits. Once the connector has confirmed that position, Kafka has
// every event of the snapshot that it will ever get. A checkpoint is replaced when all its events are settled.
type checkpoint struct {
	Snapshot string
	WAL      string
}

// survey is the row of survey.sql.
type survey struct {
	Held   bool
	Anchor string
	Now    checkpoint
	Passed bool // the slot has passed the checkpoint, or never will
	Topics []awaited
}

// awaited is a topic that has events without a receipt.
type awaited struct {
	Topic   string
	AgeMS   int64 `json:"age_ms"` // since Debezium was given the oldest
	Overdue bool  // one of them is in the checkpoint
}

// step surveys the outbox if that is due, and settles the next records.
func (r *reading) step(ctx context.Context) error {
	_, err := postgres.Attend(ctx, func(ctx context.Context) (any, error) {
		return nil, r.lease.While(ctx, func(ctx context.Context) error {
			if began := time.Now(); began.After(r.surveyAt) {
				if err := r.survey(ctx); err != nil {
					return err
				}
				r.surveyAt = began.Add(max(r.config.Interval, surveyShare*time.Since(began)))
			}
			return r.settle(ctx, r.topics.poll(ctx))
		})
	}, r.db)
	return err
}

// survey moves the frontiers, follows the topics that are awaited, and looks for lost events.
func (r *reading) survey(ctx context.Context) error {
	if err := r.settleRepaired(ctx); err != nil {
		return err
	}
	var s survey
	row := postgres.QueryRow(ctx, r.db, r.query(UnsettledSQL+surveySQL), r.lease.ID, r.checkpoint.Snapshot, r.checkpoint.WAL)
	if err := ScanJSON(row, &s); err != nil {
		return fmt.Errorf("survey the outbox: %w", err)
	}
	if !s.Held || s.Anchor != r.anchor {
		return errLeaseLost
	}
	var overdue []string
	since := map[string]time.Time{}
	for _, t := range s.Topics {
		margin := firstMargin
		if t.Overdue {
			overdue = append(overdue, t.Topic)
			if r.searched {
				margin = secondMargin
			}
		}
		since[t.Topic] = time.Now().Add(-time.Duration(t.AgeMS)*time.Millisecond - margin)
	}
	if time.Now().After(r.countAt) {
		r.countAt = time.Now().Add(countEvery * r.config.Interval)
		r.checkPartitions(r.topics.recount(ctx))
	}
	r.topics.follow(ctx, since)
	r.checkPartitions(r.topics.partitions())
	if len(overdue) > 0 && !s.Passed {
		return nil
	}
	ended, undecided := r.topics.readToEnd(ctx, overdue)
	switch {
	case undecided:
		return nil
	case len(ended) > 0 && !r.searched:
		// The first read can miss a record: it may come before a synchronous standby lets its event be seen, or in an added partition.
		r.searched = true
		r.topics.close()
		return nil
	}
	if err := r.quarantine(ctx, ended); err != nil {
		return err
	}
	r.checkpoint, r.searched = s.Now, false
	r.topics.forgetEnds()
	return nil
}

// checkPartitions records each topic's first number of partitions, as a relay does, and logs each other number once.
func (r *reading) checkPartitions(counts map[string]int32) {
	for topic, partitions := range counts {
		if partitions == r.counted[topic] {
			continue
		}
		switch err := r.partitions.Check(topic, partitions); {
		case errors.Is(err, outbox.ErrPartitionsChanged):
			r.logger.Error("Debezium sends keys to other partitions, so their events may be handled out of order", err, watermill.LogFields{"topic": topic})
		case err != nil:
			r.topics.note(topic, err)
			continue
		}
		r.counted[topic] = partitions
	}
}

func (r *reading) quarantine(ctx context.Context, topics []string) error {
	if len(topics) == 0 {
		return nil
	}
	lost, err := postgres.Affected(postgres.Exec(ctx, r.db, r.query(UnsettledSQL+quarantineSQL),
		r.lease.ID, r.checkpoint.Snapshot, pq.Array(topics), errNeverArrived.Error()))
	if err != nil {
		return fmt.Errorf("quarantine lost events: %w", err)
	}
	if lost > 0 {
		r.logger.Error("Events never arrived", errNeverArrived, watermill.LogFields{"events": lost, "topics": topics})
	}
	return nil
}

// settleRepaired takes the receipts of lost events from the repair that sent them, because their topic may not be read any more.
func (r *reading) settleRepaired(ctx context.Context) error {
	repaired, err := postgres.Collect(ctx, r.db, func(rec *record) []any { return []any{&rec.eventID, &rec.topic, &rec.partition, &rec.offset} },
		r.query(repairedSQL), settleLimit)
	if err != nil {
		return fmt.Errorf("read repairs: %w", err)
	}
	return r.settle(ctx, repaired)
}

func (r *reading) settle(ctx context.Context, records []record) error {
	if len(records) == 0 {
		return nil
	}
	ids, topics := make([]string, len(records)), make([]string, len(records))
	partitions, offsets := make([]int32, len(records)), make([]int64, len(records))
	for n, rec := range records {
		ids[n], topics[n], partitions[n], offsets[n] = rec.eventID, rec.topic, rec.partition, rec.offset
	}
	var held bool
	err := postgres.QueryRow(ctx, r.db, r.query(settleSQL), r.lease.ID, pq.Array(ids), pq.Array(topics), pq.Array(partitions), pq.Array(offsets)).
		Scan(&held)
	switch {
	case err != nil:
		return fmt.Errorf("write receipts: %w", err)
	case !held:
		return errLeaseLost
	}
	return nil
}

// UnsettledSQL begins a statement about the events that have no receipt.
//
//go:embed sql/unsettled.sql
var UnsettledSQL string

// ScanJSON decodes the only column of a row.
func ScanJSON(row postgres.Row, into any) error {
	var text []byte
	if err := row.Scan(&text); err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

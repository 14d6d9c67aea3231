package ledger

import (
	"context"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/offsets/uncompared"
)

// NotComparedReport names a consumer of this outbox's events that stores no offsets, as on watermill-kafka's subscriber. A run cannot
// report "skipped" for it, because a deliberate reset of its group looks like a loss.
type NotComparedReport struct {
	Consumer string `json:"consumer"`
	Topic    string `json:"topic"`

	// BehindCommit counts the events that the consumer awaits, although its group has committed past them. They were dropped, sent to
	// a poison topic, lost in a restore, or skipped by a reset. During a long lag, the number can be too low. It is nil if the group
	// of the consumer's name has no commit on the topic, or after an error, which the run logs.
	BehindCommit *int64   `json:"behind_commit"`
	EventIDs     []string `json:"event_ids,omitempty"` // the first 1000 of them; only the newest run keeps these
}

// notCompared must run after the event pass, whose exceptions it searches.
func (r *run) notCompared(ctx context.Context) (list []NotComparedReport, err error) {
	var consumers, topics []string
	for _, reader := range r.plan.Proof.Readers {
		if _, own := r.plan.Proof.Topics[reader.Topic]; own && reader.Witness == "" && !reader.Forgotten {
			consumers, topics = append(consumers, reader.Consumer), append(topics, reader.Topic)
		}
	}
	if r.plan.Broker != kafkaBroker || consumers == nil {
		return nil, nil
	}
	client, err := r.config.Connection.NewClient(r.logger)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var found []uncompared.Consumer
	err = r.lease.While(ctx, func(ctx context.Context) (err error) {
		found, err = uncompared.Search{DB: r.db, Schema: r.config.Schema, Kafka: client, RunID: r.id}.Among(ctx, consumers, topics)
		return err
	})
	for _, c := range found {
		if c.Err != nil && ctx.Err() == nil { // retention needs the run more than this number
			r.logger.Error("Cannot count the awaited events behind a group's commit", c.Err, watermill.LogFields{"consumer": c.Name, "topic": c.Topic})
		}
		list = append(list, NotComparedReport{c.Name, c.Topic, c.Passed, c.EventIDs})
	}
	return list, err
}

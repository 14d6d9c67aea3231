package ledger

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/ledger/internal/witness"
)

//go:embed sql/reader_mark.sql
var readerMarkSQL string

// Reader is a consumer group whose database you cannot ask, or which has none. It counts by its committed offsets: an event below
// them is "offset_committed". That is weaker evidence than an inbox row. A commit does not show a dead letter, a lost effect or an
// offset that someone has moved. Use a Peer where you can.
//
// A group without offsets has read nothing, also if they have expired. A record that Kafka deletes before a run has seen the group
// past it is "behind_log", so reconcile more often than the topic deletes records. Only the first run takes the offsets as they are.
//
// Your database remembers the reader, and every cleaner waits for it. A run that is not given it, or may not describe the group,
// reports "peer_unreachable". To retire a reader, remove it from Config.Readers, and give its name to retention.Cleaner.Forget.
type Reader struct {
	Name   string   `json:"name"` // of the group
	Topics []string `json:"topics"`
}

func (c Config) validateReaders() error {
	var errs []error
	for i, r := range c.Readers {
		taken := slices.ContainsFunc(c.Readers[:i], func(other Reader) bool { return other.Name == r.Name }) ||
			slices.ContainsFunc(c.Consumers, func(other Consumer) bool { return other.Name == r.Name })
		if taken || text([]byte(r.Name)) == nil || r.Name == "" || len(r.Topics) == 0 {
			errs = append(errs, fmt.Errorf("Readers: the name %q is empty, no text or taken, or it has no Topics", r.Name))
		}
		for _, topic := range r.Topics {
			if err := naming.ValidateTopic(topic); err != nil {
				errs = append(errs, fmt.Errorf("Readers: %q: %w", r.Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

// groupPrefix begins the name that a Reader has as a witness. Retention looks for it in a run's plan.
const groupPrefix = "group:"

func (l *Ledger) groupWitness(r Reader) witness.Witness {
	return &witness.Group{
		Name: r.Name, Topics: r.Topics,
		Look: func(ctx context.Context, topics []string) ([]witness.Partition, error) {
			return l.lookAtGroup(ctx, r.Name, topics)
		},
		Past: func(ctx context.Context) (mark witness.Mark, err error) {
			err = l.fromPrimary(ctx, &mark, readerMarkSQL, groupPrefix+r.Name)
			return mark, err
		},
	}
}

// lookAtGroup reads the offsets before the partitions' ends, so that a valid offset never lies past its end.
func (l *Ledger) lookAtGroup(ctx context.Context, group string, topics []string) ([]witness.Partition, error) {
	const forbidden = witness.Unreachable("Kafka does not show its offsets: allow this login to describe the group")
	client, err := l.config.Connection.NewClient(l.logger)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	committed, err := groupOffsets(ctx, ask.Kafka(client), group)
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		return nil, forbidden
	}
	if err != nil {
		return nil, err
	}
	partitions, err := l.partitions(ctx, topics)
	if err != nil {
		return nil, err
	}
	list := make([]witness.Partition, len(partitions))
	for i, p := range partitions {
		list[i] = witness.Partition{Topic: p.Topic, Number: p.Partition, Start: p.Start, End: p.End, Committed: -1}
		if answer, ok := committed.Lookup(p.Topic, p.Partition); ok {
			if answer.Err != nil {
				return nil, fmt.Errorf("offset in topic %s, partition %d: %w", p.Topic, p.Partition, answer.Err)
			}
			list[i].Committed = answer.At
		}
	}
	return list, nil
}

package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	kafkabroker "github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/internal/database/postgres"
	offsettables "github.com/millrace-go/millrace/internal/offsets/tables"
	"github.com/millrace-go/millrace/internal/views/progress"
)

var committedOffsets = subject{
	names: []string{"consumer.offsets"},
	needs: kafkaService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "consumer.offsets"
		if e.DB == nil {
			return nil, errors.New("PostgreSQL is unreachable")
		}
		_, known, err := offsettables.Look(ctx, e.DB, e.config.Schema)
		if err != nil {
			return nil, err
		}
		if len(known) == 0 {
			return []Check{ok(name, "the database knows no consumer yet")}, nil
		}
		var consumers []string
		for topic := range known {
			consumers = append(consumers, topic.Consumer)
		}
		groups, err := progress.Existing(ctx, e.Kafka, consumers)
		if err != nil {
			return nil, err
		}
		found, err := kafkabroker.Disagreements(ctx, e.DB, e.config.Schema, groups, nil)
		switch {
		case err != nil:
			return nil, err
		case len(found) > 0:
			return []Check{warning(name, `%s. Such partitions: %d, see "millrace lag"`, found[0], len(found))}, nil
		}
		return []Check{ok(name, "no committed offset is ahead of this database or comes from another")}, nil
	},
}

var topicIDs = subject{
	names: []string{"broker.topic_ids"},
	needs: kafkaService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "broker.topic_ids"
		listed, err := e.admin.ListTopics(ctx)
		if err != nil {
			return nil, err
		}
		for _, topic := range listed {
			if topic.Err == nil && topic.ID == (kadm.TopicID{}) {
				return []Check{warning(name, "the broker gives topics no ids, so a recreated topic looks like its predecessor, and consumers "+
					"can skip or repeat events. Never reuse a topic's name, and keep inbox rows longer than topics keep records")}, nil
			}
		}
		return []Check{ok(name, "no topic lacks the id that tells it from a deleted topic of its name")}, nil
	},
}

var consumerMembers = subject{
	names: []string{"consumer.members"},
	needs: kafkaService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		if e.DB == nil {
			return nil, errors.New("PostgreSQL is unreachable")
		}
		consumers, err := progress.Consumers(ctx, e.DB, e.config.Schema, e.Kafka)
		signs, unread := postgres.Collect(ctx, e.DB, (*progress.Signs).Fields, e.sql(progress.SignsSQL))
		return judgeMembers(consumers, signs, cmp.Or(err, unread))
	},
}

var logReaders = subject{
	alone: true,
	names: consumerMembers.names,
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		consumers, err := progress.Cursors(ctx, e.DB, e.config.Schema)
		return judgeMembers(consumers, nil, err)
	},
}

// judgeMembers warns of consumers that do not run. err says why the list may be incomplete.
func judgeMembers(consumers []progress.Consumer, signs []progress.Signs, err error) ([]Check, error) {
	const name = "consumer.members"
	var absent, waiting []string
	for _, c := range consumers {
		if c.Group.Dead(c.Name, c.Topic, signs) || c.Group.Rebalancing(c.Name) {
			waiting = append(waiting, c.Name)
		}
		if c.Members == 0 && !c.Paused {
			absent = append(absent, fmt.Sprintf("%s on %s (waiting records: %d)", c.Name, c.Topic, c.Lag()))
		}
	}
	var problems []string
	if len(absent) > 0 {
		problems = append(problems, fmt.Sprintf("consumers that no process runs: %d, such as %s. Start them; for one that is gone for good, run: millrace retention forget",
			len(absent), strings.Join(absent[:min(len(absent), maxHolders)], "; ")))
	}
	if waiting = slices.Compact(waiting); len(waiting) > 0 {
		problems = append(problems, fmt.Sprintf("groups that wait for a dead member, or a slow one: %d, such as %s. A killed process stays in its group "+
			"for SessionTimeout, 45s by default. Set SubscriberConfig.InstanceID, so that a restarted process continues at once",
			len(waiting), strings.Join(waiting[:min(len(waiting), maxHolders)], ", ")))
	}
	switch {
	case len(problems) > 0:
		return []Check{warning(name, "%s", strings.Join(problems, "; "))}, nil
	case err != nil:
		return nil, err
	}
	return []Check{ok(name, "each consumer runs or is paused; consumers and their topics: %d", len(consumers))}, nil
}

package progress

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

//go:embed sql/consumers.sql
var consumersSQL string

// Consumer is a consumer of one topic, as any process can see it.
type Consumer struct {
	Name, Topic string
	Paused      bool
	Members     int // of its group that read this topic, with or without partitions
	Partitions  []Partition
	Group       Members

	GroupMissing  bool // see MissingGroups; its lag is unknown
	StoresOffsets bool // it has read the topic in the group of its name

	// Only Cursors sets these.
	Reader string        // the process that reads the topic
	Oldest time.Duration // the age of the first unread event
}

// Lag returns the number of offsets that the consumer has not committed.
func (c Consumer) Lag() (lag int64) {
	for _, p := range c.Partitions {
		lag += p.Lag()
	}
	return lag
}

// Consumers returns the consumers that the database knows: first those whose group is missing, and then those whose group has
// commits on the topic. It leaves out a consumer that an operator has forgotten.
//
// If only some groups cannot be read, Consumers returns the others with the error.
func Consumers(ctx context.Context, db *sql.DB, schema string, client *kgo.Client) ([]Consumer, error) {
	known, err := knownConsumers(ctx, db, schema)
	if len(known) == 0 {
		return nil, err
	}
	// Listing the groups would need every broker, and would silently omit the groups that this login may not describe.
	admin := ask.Kafka(client)
	committed := admin.FetchManyOffsets(ctx, distinct(known, func(c Consumer) string { return c.Name })...)
	var errs []error
	var uncommitted []Consumer
	known = slices.DeleteFunc(known, func(c Consumer) bool {
		group := committed[c.Name]
		switch {
		case group.Err == nil && len(group.Fetched[c.Topic]) > 0:
			return false
		case group.Err == nil || errors.Is(group.Err, kerr.GroupIDNotFound):
			uncommitted = append(uncommitted, c)
		case len(errs) == 0:
			errs = append(errs, fmt.Errorf("committed offsets of %s: %w", c.Name, group.Err))
		}
		return true
	})
	all, err := MissingGroups(ctx, client, uncommitted)
	errs = append(errs, err)
	if len(known) == 0 {
		return all, errors.Join(errs...)
	}
	groups, err := admin.DescribeGroups(ctx, distinct(known, func(c Consumer) string { return c.Name })...)
	if err != nil {
		errs = append(errs, fmt.Errorf("describe groups: %w", err))
	}
	bounds, err := ReadBounds(ctx, admin, distinct(known, func(c Consumer) string { return c.Topic }))
	if err != nil {
		return nil, err
	}
	for _, c := range known {
		group, described := groups[c.Name]
		if group.Err != nil {
			errs = append(errs, fmt.Errorf("describe group %s: %w", c.Name, group.Err))
		}
		c.Members, c.Group = group.Readers(c.Topic), Members{groups}
		c.Partitions = bounds.Progress(kadm.OffsetResponses{c.Topic: committed[c.Name].Fetched[c.Topic]})
		if described && group.Err == nil && len(c.Partitions) > 0 {
			all = append(all, c)
		}
	}
	return all, errors.Join(errs...)
}

// ConsumerNames returns the sorted names of the consumers that the database knows, except those that an operator has forgotten.
func ConsumerNames(ctx context.Context, db *sql.DB, schema string) ([]string, error) {
	known, err := knownConsumers(ctx, db, schema)
	return distinct(known, func(c Consumer) string { return c.Name }), err
}

func knownConsumers(ctx context.Context, db *sql.DB, schema string) ([]Consumer, error) {
	known, err := postgres.Collect(ctx, db, func(c *Consumer) []any { return []any{&c.Name, &c.Topic, &c.Paused, &c.StoresOffsets} },
		postgres.Statement(consumersSQL, schema))
	if err != nil {
		return nil, fmt.Errorf("list consumers: %w", err)
	}
	return known, nil
}

func distinct(consumers []Consumer, of func(Consumer) string) []string {
	set := map[string]bool{}
	for _, c := range consumers {
		set[of(c)] = true
	}
	return slices.Sorted(maps.Keys(set))
}

// Members tells which topics the members of some groups read.
type Members struct{ Groups map[string]ask.Group }

// Read reports whether a member of the group reads the topic.
func (m Members) Read(group, topic string) bool { return m.Groups[group].Readers(topic) > 0 }

// Ignore reports whether a group has members, and none of them reads the topic.
func (m Members) Ignore(group, topic string) bool {
	return len(m.Groups[group].Members) > 0 && m.Groups[group].Readers(topic) == 0
}

package console

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/views/progress"
)

// consumer is one consumer of one topic.
type consumer struct {
	Name, Topic, State                  string
	LastActive                          *time.Time
	Handled, Parked, Blocked, Dead, Lag int64
	Partitions                          []progress.Partition
	Estimated                           bool         // Handled
	Pause                               *inbox.Pause // nil = it is not paused

	forgotten, stuck bool
	elsewhere        bool  // it is away from this topic, and reads others
	failed           int64 // in the last minute
	pace             pace
}

// hasRows is false for a consumer that has only declared itself.
func (c consumer) hasRows() bool { return c.LastActive != nil }

// Capped reports whether consumers.sql stopped counting the waiting events.
func (c consumer) Capped() bool { return c.Parked+c.Blocked >= 10_000 }

type consumersPage struct {
	Flow               flow
	Consumers          []consumer
	Dead, Lag, Waiting int64
	OldestDead         time.Time
	Kafka              bool // it has answered
	MoreGroups         bool // Dead counts the largest groups only

	// The page is still useful after these errors.
	KafkaError, GroupsError error

	groups   []inbox.Group
	arriving map[string]float64
}

func (c *console) consumers(ctx context.Context, p *page) (err error) {
	p.Data, err = c.readConsumers(ctx, p)
	return err
}

func (c *console) readConsumers(ctx context.Context, p *page) (v consumersPage, err error) {
	if v.Flow, err = c.flow(ctx, p); err != nil {
		return v, err
	}
	v.groups, v.GroupsError = c.currentGroups(ctx, p)
	v.MoreGroups = len(v.groups) == inbox.MaxPage
	dead := map[[2]string]int64{}
	for _, g := range v.groups {
		dead[[2]string{g.Consumer, g.Topic}] += g.Count
		v.Dead += g.Count
		if v.OldestDead.IsZero() || g.Oldest.Before(v.OldestDead) {
			v.OldestDead = g.Oldest
		}
	}
	var k kafkaReading
	k, v.KafkaError = c.kafka(ctx, p, "kafka", v.Flow.Consumers)
	v.Kafka, v.arriving = k.answered, k.arriving
	for _, one := range v.Flow.Consumers {
		one.Dead, one.State = dead[[2]string{one.Name, one.Topic}], "unknown"
		if one.forgotten {
			one.State = "forgotten"
		} else if v.Kafka {
			one.compare(k.groups, k.members, one.Handled > 0)
		}
		if n := slices.IndexFunc(v.Flow.PausedConsumers, func(p inbox.Pause) bool { return p.Consumer == one.Name }); n >= 0 {
			one.Pause, one.stuck = &v.Flow.PausedConsumers[n], false
			if one.State != "lost events" {
				one.State = "paused"
			}
		}
		v.Lag, v.Waiting = v.Lag+one.Lag, v.Waiting+one.Parked+one.Blocked
		v.Consumers = append(v.Consumers, one)
	}
	slices.SortStableFunc(v.Consumers, func(a, b consumer) int { return cmp.Compare(b.Lag, a.Lag) })
	return v, nil
}

// currentGroups returns all groups of dead letters. They are costly and rest long, so a cheap count tells whether they still hold.
func (c *console) currentGroups(ctx context.Context, p *page) ([]inbox.Group, error) {
	dead, err := shared(ctx, c, p, "dead", eachUpdate, func(ctx context.Context) (n int64, err error) {
		err = c.read(ctx, func(r *reader) { r.row(ctx, r.file("dead"), nil, &n) })
		return n, err
	})
	if err != nil {
		return nil, err
	}
	if c.dead.Swap(dead) != dead {
		c.cache.expire("groups ")
	}
	return c.groups(ctx, p, inbox.Filter{})
}

// compare sets the state from the Kafka group that has the consumer's name.
func (c *consumer) compare(groups []progress.Group, members progress.Members, atWork bool) {
	n := slices.IndexFunc(groups, func(g progress.Group) bool { return g.Group == c.Name })
	if n < 0 { // Kafka deletes a group that has been away for long. A consumer at work uses a group with another name.
		if !atWork {
			c.State = "away"
		}
		return
	}
	for _, p := range groups[n].Partitions {
		if p.Topic == c.Topic {
			c.Partitions, c.Lag = append(c.Partitions, p), c.Lag+p.Lag()
		}
	}
	switch {
	case slices.ContainsFunc(c.Partitions, progress.Partition.BehindLog):
		c.State = "lost events"
	case groups[n].State == "Empty" || groups[n].State == "Dead":
		c.State = "away"
	case len(c.Partitions) > 0 && members.Ignore(c.Name, c.Topic):
		c.State, c.elsewhere = "away", true
	case c.Lag > 0:
		c.State, c.stuck = "behind", c.LastActive == nil || time.Since(*c.LastActive) > standstill
	case len(c.Partitions) > 0:
		c.State = "up to date"
	}
}

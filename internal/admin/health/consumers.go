package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/admin/grouplag"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/status/progress"
)

// Consumer is one consumer of one topic.
type Consumer struct {
	Name, Topic, State                  string
	LastActive                          *time.Time
	Handled, Parked, Blocked, Dead, Lag int64
	Partitions                          []progress.Partition
	Estimated                           bool              // Handled
	Pause                               *inboxstore.Pause // nil = it is not paused
	Oldest                              time.Duration     // the age of its first unread record, if the caller has fetched that
	Reader                              string            // the process that reads the topic from PostgreSQL's log

	forgotten, stuck bool
	storesOffsets    bool
	working          bool  // it has handled or skipped an event in the last minute
	deadMember       bool  // its events wait, because its group waits for a member
	limited, calling bool  // it takes the tokens of a rate limit; a call of it runs within its time limit
	elsewhere        bool  // it is away from this topic, and reads others
	failed           int64 // in the last minute
	newlyFailed      int64 // those of them that were no dead letters before
	pace             pace
	wait             progress.Wait
	unreadSince      float64 // when the log got its first unread event, in Unix seconds; 0 on Kafka
}

// hasRows is false for a consumer that has only declared itself.
func (c Consumer) hasRows() bool { return c.LastActive != nil }

// Capped reports whether more events may wait than were counted.
func (c Consumer) Capped() bool { return c.Parked+c.Blocked >= progress.MaxWaiting }

// LongestWait returns the age of the consumer's oldest event that is unread, parked or blocked.
func (c Consumer) LongestWait() time.Duration { return max(c.Oldest, c.wait.Oldest) }

// Standing returns the State for a person. A consumer under load always has some unread events, so it is behind only once they wait.
func (c Consumer) Standing() string {
	young := c.Oldest > 0 && c.Oldest < present
	few := c.Oldest <= 0 && c.Lag < smallLag && c.LastActive != nil && time.Since(*c.LastActive) < present // their age is unknown
	switch {
	case c.State != "behind" || c.deadMember || !young && !few:
		return c.State
	case c.Dead > 0:
		return "dead letters"
	case c.Parked+c.Blocked > 0:
		return "retrying"
	}
	return "keeping up"
}

// urgency ranks the consumers for a person: the higher, the sooner.
func (c Consumer) urgency() int {
	switch {
	case c.forgotten:
		return 0
	case c.State == "lost events", c.State == "away", c.stuck, c.failing():
		return 5
	case c.LongestWait() > tooOld:
		return 4
	case c.Dead > 0, c.State == "group not found":
		return 3
	case c.Parked+c.Blocked > 0, c.Pause != nil:
		return 2
	}
	return 1
}

// Inflow is the state of the way from the broker to the handlers.
type Inflow struct {
	Flow       Flow
	Consumers  []Consumer
	Dead, Lag  int64
	OldestDead time.Time
	LagKnown   bool // the broker has answered
	MoreGroups bool // Dead counts the largest groups only

	// The rest is still useful after these errors.
	KafkaError, GroupsError error

	arriving map[string]float64
	largest  inboxstore.Group // of dead letters
}

// NewInflow gives each consumer its state and its dead letters.
func NewInflow(f Flow, groups []inboxstore.Group, k Kafka) Inflow {
	v := Inflow{Flow: f, LagKnown: k.answered || f.Alone, arriving: k.arriving}
	dead := map[[2]string]int64{}
	for _, g := range groups {
		dead[[2]string{g.Consumer, g.Topic}] += g.Count
		v.Dead += g.Count
		if g.Count > v.largest.Count {
			v.largest = g
		}
		if v.OldestDead.IsZero() || g.Oldest.Before(v.OldestDead) {
			v.OldestDead = g.Oldest
		}
	}
	for _, one := range v.Flow.Consumers {
		one.Dead, one.State = dead[[2]string{one.Name, one.Topic}], "unknown"
		switch {
		case one.forgotten:
			one.State = "forgotten"
		case f.Alone:
			one.compareCursor(&f)
		case k.answered:
			one.compare(k, one.working)
			one.deadMember, one.Oldest = one.waitsForMember(&f, k.members), k.ages[[2]string{one.Name, one.Topic}]
		}
		switch {
		case one.State != "up to date" && one.State != "unknown":
		case one.Dead > 0:
			one.State = "dead letters"
		case one.Parked+one.Blocked > 0:
			one.State = "retrying"
		}
		if n := slices.IndexFunc(v.Flow.PausedConsumers, func(p inboxstore.Pause) bool { return p.Consumer == one.Name }); n >= 0 {
			one.Pause, one.stuck, one.deadMember = &v.Flow.PausedConsumers[n], false, false
			if one.State != "lost events" {
				one.State = "paused"
			}
		}
		v.Lag += one.Lag
		v.Consumers = append(v.Consumers, one)
	}
	slices.SortStableFunc(v.Consumers, func(a, b Consumer) int {
		return cmp.Or(cmp.Compare(b.urgency(), a.urgency()), cmp.Compare(b.LongestWait(), a.LongestWait()), cmp.Compare(b.Lag, a.Lag))
	})
	return v
}

// compare sets the state from the Kafka group that has the consumer's name.
func (c *Consumer) compare(k Kafka, atWork bool) {
	groups, members := k.groups, k.members
	if slices.ContainsFunc(k.missing, func(m progress.Consumer) bool { return m.Name == c.Name && m.Topic == c.Topic }) {
		c.State = "group not found"
		if c.storesOffsets { // Kafka deletes a group that has been away for long
			c.State, c.elsewhere = "away", members.Ignore(c.Name, c.Topic)
		}
		return
	}
	n := slices.IndexFunc(groups, func(g grouplag.Group) bool { return g.Group == c.Name })
	if n < 0 { // a consumer at work gets its events in another way
		if !atWork && c.Name != roster.Requeuer {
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
	default:
		c.runs()
	}
}

// compareCursor sets the state from the consumer's cursor in PostgreSQL's log.
func (c *Consumer) compareCursor(f *Flow) {
	reads := false
	for _, cursor := range f.cursors {
		reads = reads || cursor.Name == c.Name && cursor.Members > 0
		if cursor.Name == c.Name && cursor.Topic == c.Topic {
			c.Partitions, c.Lag, c.Reader, c.Oldest = cursor.Partitions, cursor.Lag(), cursor.Reader, cursor.Oldest
		}
	}
	if c.Lag > 0 {
		c.unreadSince = float64(f.Now.Add(-c.Oldest).UnixMicro()) / 1e6
	}
	switch {
	case c.Reader != "":
		c.runs()
	case c.Partitions != nil || !c.working: // a consumer that works without a cursor gets its events in another way
		c.State, c.elsewhere = "away", reads
	}
}

// runs sets the state of a consumer that a process runs.
func (c *Consumer) runs() {
	switch {
	case c.Lag > 0:
		c.State, c.stuck = "behind", !c.limited && !c.calling && (c.LastActive == nil || time.Since(*c.LastActive) > standstill)
	case len(c.Partitions) > 0:
		c.State = "up to date"
	}
}

// waitsForMember reports whether a dead member delays the consumer's events. A rebalance that delays little does not count.
func (c *Consumer) waitsForMember(f *Flow, members progress.Members) bool {
	idle := c.LastActive == nil || f.Now.Sub(*c.LastActive) > present/2
	return c.State == "behind" && (members.Dead(c.Name, c.Topic, f.heartbeats) || members.Rebalancing(c.Name) && (idle || c.Lag >= smallLag))
}

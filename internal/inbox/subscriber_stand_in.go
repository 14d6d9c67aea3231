package inbox

// On a user's router, a topic with one partition runs one event at a time, under a transport.TopicPermit. That permit exists only
// in memory. So only the reader, the process that reads the topic from the broker, may claim the topic's parked events.
//
// But a topic may have no reader, as in an outage of the broker. Or its reader may know no inbox, as during a move from Watermill.
// So every other process looks at the parked events from time to time. If a due event stays unclaimed, that process stands in for
// the reader, and claims the events itself.

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/unattended.sql
var unattendedSQL string

const (
	// standInLooks is how many further looks must find the same event due before a process stands in. With the default PollInterval,
	// they take at least 15 s. Fewer looks could all come before the first poll of a reader that is just starting.
	standInLooks = 3
	// lookPolls is how many poll intervals pass between two looks, because a look may read all parked events of the topic.
	lookPolls = 5
)

// standIn is what a subscription knows of the parked events of a topic that its process does not read.
type standIn struct {
	*setup
	health *readHealth

	looked    time.Time // when the subscription last looked at the parked events
	firstDue  time.Time // the earliest due_at at that look
	sameLooks int       // how many looks in a row have found that due_at again, and no claim of another process
}

// mayClaim reports whether this process may claim the topic's parked events now. If it is not the topic's reader, mayClaim also
// decides whether it begins or stops to stand in.
func (s *standIn) mayClaim(ctx context.Context) bool {
	state := s.permit.State()
	if !state.Away { // this process is the reader, or the topic has no permit
		return true
	}
	lookedRecently := time.Since(s.looked) < lookPolls*s.config.PollInterval
	// s.health.failing means that the last look or claim has failed. Only another look can then notice the end of the outage.
	if lookedRecently && !s.health.failing {
		return state.StandsIn
	}
	s.looked = time.Now()
	first, attended, err := s.lookAtParked(ctx)
	if ctx.Err() != nil {
		return false
	}
	s.health.note(err)
	unattended := err == nil && !attended
	sameEventWaits := unattended && first.Valid && first.Time.Equal(s.firstDue)
	if sameEventWaits {
		s.sameLooks++
	} else {
		s.firstDue = first.Time
		s.sameLooks = 0
	}
	waitedLongEnough := s.sameLooks >= standInLooks
	continues := state.StandsIn && unattended // a stand-in gives way once another process has a claim
	standsIn := waitedLongEnough || continues
	if standsIn && !state.StandsIn {
		s.logger.Info("This process takes parked events, because no reader of their topic does", watermill.LogFields{"topic": s.topic})
	}
	s.permit.StandIn(standsIn)
	return standsIn
}

// lookAtParked returns the earliest due_at of the events that can be claimed now. attended says whether another process has a claim
// on one of the topic's events.
func (s *standIn) lookAtParked(ctx context.Context) (first sql.NullTime, attended bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	err = s.store.inClaimTx(ctx, func(tx *sql.Tx, _ time.Time) error {
		return postgres.QueryRow(ctx, tx, s.store.SQL(unattendedSQL), s.config.Consumer, s.topic, s.process.ID()).Scan(&first, &attended)
	})
	if err != nil {
		err = fmt.Errorf("inbox: look for parked events: %w", err)
	}
	return first, attended, err
}

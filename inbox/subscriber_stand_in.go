package inbox

// Under a transport.TopicPermit, the process that reads a topic claims its parked events. But a topic may have no reader, as in an outage of the
// broker, or a reader that knows no inbox, as during a move from Watermill. So any other process stands in when the events stand still.

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

//go:embed sql/unattended.sql
var unattendedSQL string

const (
	// standInLooks is how many further looks must find the same event due. Fewer could all come before a reader's first poll.
	standInLooks = 3
	// lookPolls is how many poll intervals pass between two looks, because a look may read all parked events of the topic.
	lookPolls = 5
)

// standIn is what a subscription knows of the parked events of a topic that its process does not read.
type standIn struct {
	permit *transport.TopicPermit // may be nil

	looked time.Time
	first  time.Time // the earliest due_at at the last look
	again  int       // how many looks in a row have found it again, and no claim of another process
}

// mayClaim reports whether the due events are this process's.
func (s *parkedSubscription) mayClaim(ctx context.Context) bool {
	state := s.permit.State()
	switch {
	case !state.Away:
		return true
	case !s.failing && time.Since(s.looked) < lookPolls*s.config.PollInterval:
		return state.StandsIn
	}
	s.looked = time.Now()
	first, attended, err := s.lookAtParked(ctx)
	if ctx.Err() != nil {
		return false
	}
	s.noteOutage(err)
	sameEventWaits := err == nil && !attended && first.Valid && first.Time.Equal(s.first)
	if sameEventWaits {
		s.again++
	} else {
		s.first = first.Time
		s.again = 0
	}
	standsIn := s.again >= standInLooks || state.StandsIn && err == nil && !attended
	if standsIn && !state.StandsIn {
		s.logger.Info("This process takes parked events, because no reader of their topic does", watermill.LogFields{"topic": s.topic})
	}
	s.permit.StandIn(standsIn)
	return standsIn
}

// lookAtParked returns the earliest due_at of the events that can be claimed, and whether another process has a claim.
func (s *parkedSubscription) lookAtParked(ctx context.Context) (first sql.NullTime, attended bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	err = s.store.inClaimTx(ctx, func(tx *sql.Tx, _ time.Time) error {
		return postgres.QueryRow(ctx, tx, s.store.query(unattendedSQL), s.config.Consumer, s.topic, s.process.ID()).Scan(&first, &attended)
	})
	if err != nil {
		err = fmt.Errorf("inbox: look for parked events: %w", err)
	}
	return first, attended, err
}

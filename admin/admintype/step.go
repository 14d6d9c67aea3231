package admintype

import (
	"fmt"
	"time"
)

// Step is one step in the history of an event, or its current state.
type Step struct {
	At        time.Time `json:"at"`
	EventID   string    `json:"event_id,omitempty"` // only if it differs from the id that was asked for
	Peer      string    `json:"peer,omitempty"`     // whose database has recorded it; "" = this database
	Source    string    `json:"source"`             // outbox, kafka, log, broker, inbox, call, replay, operator or timer
	What      string    `json:"what"`
	Consumer  string    `json:"consumer,omitempty"`
	Topic     string    `json:"topic,omitempty"`
	Partition *int32    `json:"partition,omitempty"`
	Offset    *int64    `json:"offset,omitempty"`
	Attempts  int       `json:"attempts,omitempty"`
	Rounds    int       `json:"rounds,omitempty"`
	Deaths    int       `json:"deaths,omitempty"`
	Replays   int       `json:"replays,omitempty"`
	Class     string    `json:"error_class,omitempty"`
	Error     string    `json:"error,omitempty"`
	Owner     string    `json:"owner,omitempty"`
	ReplayID  string    `json:"replay_id,omitempty"`
	Actor     string    `json:"actor,omitempty"`
	Reason    string    `json:"reason,omitempty"`
	Detail    any       `json:"detail,omitempty"`

	// Why has what the other fields do not say, such as why a replay left the event out.
	Why string `json:"-"`
}

// Details describes the step in one line.
func (s Step) Details() string {
	text := ""
	add := func(format string, args ...any) {
		if text != "" {
			text += ", "
		}
		text += fmt.Sprintf(format, args...)
	}
	if s.Topic != "" {
		add("%s", s.Topic)
	}
	if s.Partition != nil && s.Offset != nil {
		add("partition %d, offset %d", *s.Partition, *s.Offset)
	}
	if s.Attempts > 0 {
		add("attempts %d", s.Attempts)
	}
	if s.Rounds > 0 {
		add("rounds %d", s.Rounds)
	}
	if s.Deaths > 0 {
		add("deaths %d, replays %d", s.Deaths, s.Replays)
	}
	switch {
	case s.Error != "":
		add("%s: %s", s.Class, s.Error)
	case s.Class != "":
		add("%s", s.Class)
	}
	if s.Why != "" {
		add("%s", s.Why)
	}
	switch {
	case s.Actor != "" && s.Reason != "":
		add("by %s: %s", s.Actor, s.Reason)
	case s.Actor != "":
		add("by %s", s.Actor)
	}
	return text
}

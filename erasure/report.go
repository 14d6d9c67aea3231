package erasure

import (
	"fmt"
	"maps"
	"slices"

	"github.com/millrace-go/millrace/internal/admin/confirmation"
)

// Report says what Erase did, or what a dry run would do.
type Report struct {
	// EventIDs lists the events and their copies, including those that were erased before.
	EventIDs []string `json:"event_ids"`
	// Confirm names those events. Pass it as Request.Confirm after a dry run.
	Confirm string `json:"-"`
	// Unknown lists the ids of the request that neither the tables nor the archives know.
	Unknown []string `json:"unknown"`
	// Erased counts the rows that lost content, by table. "archives" counts archived events.
	Erased map[string]int64 `json:"erased"`
	// Files lists the rewritten files of archives.
	Files []string `json:"files"`
	// Open lists the events that needed Request.Discard.
	Open []Open `json:"open"`
	// Withheld counts, by consumer, the sent events that it had yet to handle. They need Request.Discard, and it then skips them.
	Withheld map[string]int64 `json:"withheld"`
	// Remains lists the places that Erase cannot reach.
	Remains []Remainder `json:"remains"`
}

// Open is an event that could still take effect.
type Open struct {
	EventID  string `json:"event_id"`
	Consumer string `json:"consumer,omitempty"` // "" = the event is not sent
	State    string `json:"state"`
}

func (o Open) String() string {
	switch {
	case o.State == stateTimer:
		return fmt.Sprintf("%s waits for its timer", o.EventID)
	case o.Consumer == "":
		return fmt.Sprintf("%s is %s in the outbox", o.EventID, o.State)
	}
	return fmt.Sprintf("%s is %s at consumer %s", o.EventID, o.State, o.Consumer)
}

// Remainder is a place that may still have content of the events.
type Remainder struct {
	// Where is "kafka", which stands for any broker but PostgreSQL, "relay", "original", "archives", "backups", "ids" or "elsewhere".
	Where string `json:"where"`
	// Topic and Events are set for "kafka".
	Topic  string `json:"topic,omitempty"`
	Events int    `json:"events,omitempty"`
	// Detail is a text for people.
	Detail string `json:"detail"`
}

func newReport() Report {
	return Report{
		EventIDs: []string{}, Unknown: []string{}, Erased: map[string]int64{}, Files: []string{}, Open: []Open{},
		Withheld: map[string]int64{}, Remains: []Remainder{}, Confirm: confirmation.Of(),
	}
}

// describe fills the report, except for its counts. An event that an earlier round has discarded stays in Open.
func (e *erasing) describe(found events) {
	r := &e.report
	r.EventIDs, r.Confirm = found.ids, confirmation.Of(found.ids...)
	r.Unknown = slices.DeleteFunc(append([]string{}, e.EventIDs...), found.has)
	listed := map[[2]string]bool{}
	for _, o := range r.Open {
		listed[[2]string{o.EventID, o.Consumer}] = true
	}
	for _, o := range found.open() {
		if !listed[[2]string{o.EventID, o.Consumer}] {
			r.Open = append(r.Open, o)
		}
	}
	r.Remains = slices.Concat(e.inTopics(found), e.originals(found), e.unsearched(), []Remainder{
		{Where: "backups", Detail: "Backups, WAL and copies of archives keep the content until they expire. Erase again after you restore a backup. " +
			"PostgreSQL's files keep old rows until VACUUM reuses their space."},
		{Where: "ids", Detail: "Event ids, aggregate ids, keys, tenants and payload hashes stay."},
		{Where: "elsewhere", Detail: "Your own tables, logs, events of other aggregates and other services' databases are not changed."},
	})
}

func (e *erasing) inTopics(found events) (remains []Remainder) {
	topics := map[string]int{}
	for _, s := range found.places() {
		if s.OnBroker && !e.logged {
			topics[s.Topic]++
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		remains = append(remains, Remainder{
			Where: "kafka", Topic: topic, Events: topics[topic],
			Detail: fmt.Sprintf("Topic %s keeps the records of %d events until its retention or compaction deletes them.", topic, topics[topic]),
		})
	}
	return remains
}

// originals warns if the request names only a copy. Erase does not widen a request in that direction, because it cannot be undone.
func (e *erasing) originals(found events) (remains []Remainder) {
	for _, s := range found.places() {
		if s.original != "" && !found.has(s.original) && e.archives.named[s.EventID] {
			remains = append(remains, Remainder{Where: "original", Detail: fmt.Sprintf("%s is a copy of %s, which is not included.", s.EventID, s.original)})
		}
	}
	return remains
}

func (e *erasing) unsearched() (remains []Remainder) {
	if len(e.archives.dirs) == 0 {
		return []Remainder{{Where: "archives", Detail: "No archive was searched."}}
	}
	for _, err := range e.archives.missing() {
		remains = append(remains, Remainder{Where: "archives", Detail: err.Error()})
	}
	if err := e.archives.unreadable(); err != nil {
		remains = append(remains, Remainder{Where: "archives", Detail: err.Error()})
	}
	return remains
}

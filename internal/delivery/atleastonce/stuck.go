package atleastonce

// An event is stuck if the router keeps nacking it, or if its handler does not return. Its subscription then keeps a note for it, which
// operators can see (package stucknote).
//
// An event that is set aside becomes a dead letter at its next failure. The note and the request have no other effect on the delivery.
//
// Deliveries report to stuckRuns. A StuckWatch reads that in its own goroutine, and writes the notes.

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/stucknote"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// longRun is the time from which a running handler gets a note and a log line.
const longRun = time.Minute

// stuckRuns has the events that the router has got, and has not acked since. The zero value is ready, and it is safe for concurrent use.
type stuckRuns struct {
	mu   sync.Mutex // also guards the fields of each run
	runs map[*run]bool
}

// run describes the handler's work on one event, over all its deliveries. The zero value is an event that the router has not got.
type run struct {
	keys        logkeys.Event // keys.ID is the id of the event's row
	sentID      string        // the event_id that the handler sees
	payloadHash [sha256.Size]byte
	partition   int32
	offset      int64
	located     bool // partition and offset are known

	began     time.Time // when the router got the event; zero once it has answered
	idleSince time.Time // when the latest delivery ended; zero during a delivery
	firstNack time.Time // zero until the router has nacked the event
	lastError string    // "" if the handler's error is unknown
	logged    bool      // the log says that the handler has run for longRun
	setAside  bool      // an operator has asked to make the event a dead letter
}

// resume notes that a delivery of the event begins.
func (s *stuckRuns) resume(r *run) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.idleSince = time.Time{}
}

// suspend notes that the delivery has ended. Unless the event comes again, it is forgotten.
func (s *stuckRuns) suspend(r *run, comesAgain bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if comesAgain {
		r.idleSince = time.Now()
	} else {
		s.drop(r)
	}
}

// drop forgets a run. The caller holds the mutex.
func (s *stuckRuns) drop(r *run) {
	delete(s.runs, r)
	*r = run{}
}

// begin notes that the router gets the event.
func (s *stuckRuns) begin(r *run, d *delivery.Delivery, payloadHash []byte) {
	e := d.Event()
	keys := logkeys.Consumed(e.Consumer, e.Delivery.Topic, e.ID, e.Headers)
	keys.UUID = delivery.UUIDForHandler(d.Message, e)
	s.mu.Lock()
	defer s.mu.Unlock()
	r.keys, r.sentID, r.payloadHash = keys, e.Headers[event.IDKey], [sha256.Size]byte(payloadHash)
	r.partition, r.offset, r.located = e.Delivery.Partition, e.Delivery.Offset, e.HasDelivery
	r.began = time.Now()
	if s.runs == nil {
		s.runs = map[*run]bool{}
	}
	s.runs[r] = true
}

// end notes the router's answer, and reports whether an operator has set the failed event aside. holdsUp means that later events must wait
// because of err.
func (s *stuckRuns) end(r *run, err error, holdsUp bool) (setAside bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.began = time.Time{}
	switch {
	case err == nil:
		s.drop(r)
	case holdsUp:
		if r.firstNack.IsZero() {
			r.firstNack = time.Now()
		}
		r.lastError = ""
		if !errors.Is(err, errRouterNacked) {
			r.lastError = delivery.Escape(delivery.Describe(err), stucknote.MaxError)
		}
	}
	return r.setAside
}

// noted is a stuck run with its note.
type noted struct {
	run  *run
	note *stucknote.Note
}

// find returns the events that are stuck now, by id. Of two events with one id, the one that has been stuck longer gets the note. long has
// the handlers that have run for longRun and are not logged yet.
func (s *stuckRuns) find(now time.Time) (found map[string]noted, long []logkeys.Event) {
	found = map[string]noted{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for r := range s.runs {
		runsLong := !r.began.IsZero() && now.Sub(r.began) >= longRun
		if runsLong && !r.logged {
			r.logged = true
			long = append(long, r.keys)
		}
		var note *stucknote.Note
		switch {
		case !r.idleSince.IsZero() && now.Sub(r.idleSince) > stucknote.MaxRedelivery: // the event has probably moved to another process
			s.drop(r) // a request to set the event aside must not outlive its note
			continue
		case !r.firstNack.IsZero() && now.Sub(r.firstNack) >= stucknote.Pause:
			note = r.note("nacked", now.Sub(r.firstNack))
		case runsLong:
			note = r.note("running", now.Sub(r.began))
		default:
			continue
		}
		if other, ok := found[r.keys.ID]; !ok || other.note.AgeMS < note.AgeMS {
			found[r.keys.ID] = noted{r, note}
		}
	}
	return found, long
}

func (r *run) note(state string, age time.Duration) *stucknote.Note {
	note := &stucknote.Note{
		EventID:       r.keys.ID,
		UUID:          delivery.Escape(r.keys.UUID, naming.MaxIDLength),
		State:         state,
		AgeMS:         age.Milliseconds(),
		LastError:     r.lastError,
		PayloadHash:   slices.Clone(r.payloadHash[:]),
		AggregateHash: external.AggregateHash(r.keys.AggregateType, r.keys.AggregateID),
	}
	if naming.ValidateID(r.sentID) == nil {
		note.SentID = r.sentID
	}
	if r.located {
		note.Partition, note.Offset = new(r.partition), new(r.offset)
	}
	return note
}

// markSetAside makes the event's next failure a dead letter.
func (s *stuckRuns) markSetAside(r *run) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.setAside = true
}

// StuckWatch writes the notes of one subscription. Only one goroutine may use it.
type StuckWatch struct {
	runs   *stuckRuns
	table  *stucknote.Table
	logger watermill.LoggerAdapter
}

// Run notes the stuck events until ctx ends, and then deletes its notes.
func (w *StuckWatch) Run(ctx context.Context) {
	for backoff.Sleep(ctx, time.Second) == nil {
		w.Look(ctx, time.Now())
	}
	w.table.Close(ctx)
}

// Look is one step of Run. It logs the handlers that run for long, brings the table up to date, and takes the operators' requests.
func (w *StuckWatch) Look(ctx context.Context, now time.Time) {
	found, long := w.runs.find(now)
	for _, keys := range long {
		w.logger.Info("A handler has run for a minute, and later events wait for it; if it hangs, restart the process and set HandlerTimeout", keys.Fields())
	}
	var notes []*stucknote.Note
	for _, f := range found {
		notes = append(notes, f.note)
	}
	for _, id := range w.table.Update(ctx, now, notes) {
		if f, ok := found[id]; ok {
			w.runs.markSetAside(f.run)
		}
	}
}

package inspection

// This file says why an event has not taken effect yet.

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/fate"
	"github.com/millrace-go/millrace/internal/format/prose"
	engine "github.com/millrace-go/millrace/internal/inbox"
)

//go:embed sql/wait.sql
var waitSQL string

// maxLine is how many waiting events of a key ReadWaits reads.
const maxLine = 10_000

// Wait is one fact about an event that waits. EventID or At ends the sentence that Why begins.
type Wait struct {
	Consumer string     `json:"consumer,omitempty"` // "" = the event waits in the outbox
	Why      string     `json:"why"`
	EventID  string     `json:"event_id,omitempty"`
	At       *time.Time `json:"at,omitempty"`

	Cause   string `json:"-"` // where to look: at "outbox", "consumers" or "jobs"; or ""
	evident bool   // it only repeats what the History has
}

// String returns the whole sentence.
func (w Wait) String() string {
	switch {
	case w.At != nil:
		return w.Why + " " + w.At.Format(time.RFC3339)
	case w.EventID != "":
		return w.Why + " " + w.EventID
	}
	return w.Why
}

// Explain sets Waits to the reasons that say more than the rest of the history.
func (r *History) Explain(ctx context.Context, db *sql.DB, schema string) error {
	waits, err := r.ReadWaits(ctx, db, schema)
	r.Waits = slices.DeleteFunc(waits, func(w Wait) bool { return w.evident })
	return err
}

// Ahead returns Absent and Waits as steps without a time.
func (r *History) Ahead() (steps []Step) {
	for _, a := range r.Absent {
		why := map[string]string{Awaiting: "the consumer has no result yet", "waived": "an operator has said that the event need not wait for the consumer"}
		steps = append(steps, Step{
			Source: "inbox", What: a.State, Consumer: a.Consumer, Why: cmp.Or(why[a.State], "the consumer began after the event, which does not wait for it"),
		})
	}
	for _, w := range r.Waits {
		steps = append(steps, Step{What: "waits", Consumer: w.Consumer, Why: w.String()})
	}
	return steps
}

// ReadWaits returns why the event waits: in the outbox, in the inbox, and for consumers that have not received it.
func (r *History) ReadWaits(ctx context.Context, db *sql.DB, schema string) ([]Wait, error) {
	schema = cmp.Or(schema, postgres.DefaultSchema)
	waits, err := r.waitsInOutbox(ctx, db, schema)
	if err != nil {
		return nil, err
	}
	rows := slices.DeleteFunc(slices.Clone(r.Rows), func(d engine.DeadLetter) bool {
		return d.State != inbox.StateParked && d.State != inbox.StateBlocked
	})
	absent := slices.DeleteFunc(slices.Clone(r.Absent), func(a Absence) bool { return a.State != Awaiting })
	if len(rows)+len(absent) == 0 {
		return waits, nil
	}
	paused, err := pausedConsumers(ctx, db, schema)
	if err != nil {
		return nil, err
	}
	for _, d := range rows {
		found, err := postgres.CollectPlanned(ctx, db, postgres.IndexScans, func(w *waitingRow) []any {
			return []any{&w.now, &w.paused, &w.head, &w.follower, &w.followers, &w.retriedSince, &w.waitedMillis}
		}, postgres.Statement(waitSQL, schema), d.Consumer, d.EventID, maxLine)
		if err != nil {
			return nil, err
		}
		for _, w := range found { // none if the row is gone
			w.DeadLetter = d
			waits = append(waits, w.waits(paused[d.Consumer])...)
		}
	}
	for _, a := range absent {
		waits = append(waits, Wait{Consumer: a.Consumer, Why: "No result from " + a.Consumer + paused[a.Consumer], Cause: "consumers", evident: paused[a.Consumer] == ""})
	}
	return waits, nil
}

// pausedConsumers returns the end of a sentence for each paused consumer.
func pausedConsumers(ctx context.Context, db *sql.DB, schema string) (map[string]string, error) {
	store, err := inboxstore.NewStore(db, inboxstore.Config{Schema: schema})
	if err != nil {
		return nil, err
	}
	pauses, err := store.Pauses(ctx)
	because := map[string]string{}
	for _, p := range pauses {
		because[p.Consumer] = ", because " + p.By.Actor + " has paused it: " + p.By.Reason
	}
	return because, err
}

func (r *History) waitsInOutbox(ctx context.Context, db *sql.DB, schema string) (waits []Wait, err error) {
	e := r.Written
	if e == nil || e.State == "discarded" || e.Receipt != nil {
		return nil, nil
	}
	pauses, err := outboxstore.NewReader(db, schema).Paused(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range pauses {
		switch by := " is paused by " + p.Actor + ": " + p.Reason; {
		case p.Topic == e.Topic:
			waits = append(waits, Wait{Why: "Not sent: its topic" + by, Cause: "outbox"})
		case p.Topic == "" && p.AggregateType == e.AggregateType && p.AggregateID == e.AggregateID:
			waits = append(waits, Wait{Why: "Not sent: its aggregate" + by, Cause: "outbox"})
		}
	}
	switch {
	case e.Held != "" && (e.Held != "paused" || waits == nil):
		waits = append(waits, Wait{Why: "Not sent: its topic is " + e.Held, Cause: "outbox"})
	case e.State == "pending" && e.Held == "":
		waits = append(waits, Wait{Why: "Not sent: no relay owns its shard", Cause: "outbox"})
	}
	if e.Parked != nil && e.Parked.WaitsFor != "" {
		waits = append(waits, Wait{Why: "Not sent: it waits behind an earlier event of its key:", EventID: e.Parked.WaitsFor})
	}
	if e.DeliverAt != nil {
		waits = append(waits, Wait{Why: "It is a delayed event, and due at", At: new(e.DeliverAt.UTC())})
	}
	if waits == nil {
		waits = append(waits, Wait{Why: "Not sent yet", evident: true})
	}
	return waits, nil
}

// waitingRow is a parked or blocked event with its row of wait.sql.
type waitingRow struct {
	engine.DeadLetter

	now            time.Time
	paused         bool
	head, follower string
	followers      int
	retriedSince   *time.Time
	waitedMillis   int64
}

func (w waitingRow) waits(pause string) (waits []Wait) {
	parked := w.State == inbox.StateParked
	switch {
	case parked:
	case w.head != "":
		waits = append(waits, Wait{Why: "It waits behind the parked event of its key:", EventID: w.head})
	default:
		waits = append(waits, Wait{Why: "Its key is blocked without a parked event, as during a refill", Cause: "jobs"})
	}
	switch {
	case w.Running:
	case w.paused:
		waits = append(waits, Wait{Why: "No attempt in " + w.Consumer + pause, Cause: "consumers"})
	case parked && w.DueAt != nil && w.DueAt.Before(w.now):
		waits = append(waits, Wait{Why: "An attempt is due. If this stays, check that " + w.Consumer + " is running", Cause: "consumers"})
	}
	if parked && w.head == w.EventID && w.followers > 0 {
		count := prose.Count(w.followers, "later event")
		if w.followers >= maxLine-1 {
			count = "at least " + count
		}
		waits = append(waits, Wait{Why: "It blocks " + count + " of its key. The next is", EventID: w.follower})
	}
	if parked && w.LastError != "" && w.UnroutedType == "" {
		waits = append(waits, w.end())
	}
	for n := range waits {
		waits[n].Consumer = w.Consumer
	}
	return waits
}

// end says when the consumer gives the event up. The database does not know the consumer's settings, so it assumes the defaults.
func (w waitingRow) end() Wait {
	const unless = "Unless its consumer sets Park.For or Park.MaxRounds, it becomes a dead letter "
	retryTime := fate.Facts{Waited: time.Duration(w.waitedMillis) * time.Millisecond}.RetryTime()
	switch {
	case w.ErrorClass == inbox.ClassInfrastructure:
		return Wait{Why: "Unless its consumer sets Park.MaxRounds, this kind of error never makes it a dead letter"}
	case w.ErrorClass == inbox.ClassRetryAfter:
		return Wait{Why: fmt.Sprintf("Its handler has asked to wait. %safter %d rounds, or after %s under a pipeline's Middleware or in a Call route. It has had %s",
			unless, fate.PostponedRounds, prose.Span(retryTime), prose.Count(w.Rounds, "round"))}
	case w.retriedSince != nil:
		return Wait{Why: unless + "if it still fails after", At: new(w.retriedSince.Add(retryTime).UTC())}
	case w.Rounds > 0: // a limit by time would have started the clock
		return Wait{Why: "It becomes a dead letter after its consumer's Park.MaxRounds. It has had " + prose.Count(w.Rounds, "round")}
	}
	return Wait{Why: unless + "if it still fails " + prose.Span(retryTime) + " after its next attempt"}
}

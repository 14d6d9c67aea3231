package crash

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
)

const callTableSQL = "create table {{journal}}.call (event_id text, key text, early boolean, needless boolean)"

var (
	//go:embed sql/call_note.sql
	callNoteSQL string
	//go:embed sql/call_counts.sql
	callCountsSQL string
)

// openProvider returns a pool for the calls that no fault reaches. A call that lost its connection would fail, and rightly repeat.
func (w *worker) openProvider() *sql.DB {
	provider := sql.OpenDB(&connector{dsn: w.DSN, trigger: &trigger{}})
	provider.SetMaxOpenConns(4)
	provider.SetMaxIdleConns(4)
	return provider
}

// callRoute makes a call before each effect. A table of the journal plays the provider, because it outlives the worker.
func (c *consumer) callRoute(provider *sql.DB) handlers.Route {
	type change struct{ Operation int }
	call := func(ctx context.Context, key string, e change) (string, error) {
		id, previous := eventID(e.Operation), ""
		if e.Operation >= aggregates {
			previous = eventID(e.Operation - aggregates)
		}
		_, err := provider.ExecContext(ctx, inSchema(c.Schema, callNoteSQL), id, key, previous)
		return id, err
	}
	then := func(ctx context.Context, tx *sql.Tx, e change, result string) error {
		if result != eventID(e.Operation) {
			return event.Permanent(fmt.Errorf("%s has the result %q", eventID(e.Operation), result))
		}
		msg, _ := handlers.MessageFromContext(ctx)
		return c.handle(ctx, tx, msg)
	}
	return handlers.Call(handlers.Event[change]{Topic: c.Topic, Type: eventType}, "book", call, then)
}

// crashCaller crashes a consumer that makes calls, and checks what the provider has seen. judge checks the effects.
func (t *turn) crashCaller(ctx context.Context) error {
	if _, err := t.db.ExecContext(ctx, inSchema(t.name, callTableSQL)); err != nil {
		return err
	}
	if err := t.run(ctx); err != nil {
		return err
	}
	var calls, events, keys, pairs, early, needless int
	if err := t.db.QueryRowContext(ctx, inSchema(t.name, callCountsSQL)).Scan(&calls, &events, &keys, &pairs, &early, &needless); err != nil {
		return err
	}
	t.result.Observed["calls"], t.result.Observed["idempotency_keys"] = calls, keys
	if events != operations || keys != operations || pairs != operations {
		t.result.add(fmt.Sprintf("%d of %d events were called, with %d idempotency keys in %d combinations", events, operations, keys, pairs))
	}
	// Of the cases in docs/reference/calls.md#when-a-call-repeats, the lab causes only a crash and a lost lease. Either can
	// repeat the one call that each key has running.
	repeated, explained := calls-events, 0
	if t.action == Kill || t.action == Stop {
		explained = aggregates
	}
	t.result.Observed["repeated_calls"] = repeated
	if repeated > explained {
		t.result.add(fmt.Sprintf("%d calls were repeated, and the fault explains at most %d", repeated, explained))
	}
	if early > 0 {
		t.result.add(fmt.Sprintf("%d calls began before their key's previous event had ended", early))
	}
	if needless > 0 && t.action != Stop { // after a freeze, only the idempotency key protects
		t.result.add(fmt.Sprintf("%d calls had a recorded outcome already", needless))
	}
	unfinished, err := t.count(ctx, "select count(*) from {{schema}}.inbox where state <> 'done'")
	if unfinished > 0 {
		t.result.add(fmt.Sprintf("%d events of calls are not done", unfinished))
	}
	return err
}

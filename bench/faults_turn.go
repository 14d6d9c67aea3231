package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

const (
	// recoveryPatience is longer than the session of a killed consumer, and than the pause before a retry.
	recoveryPatience = 90 * time.Second
	// remedyPatience is how long nothing may move before the operator acts on a fault that does not end by itself.
	remedyPatience = 15 * time.Second
	// lingerTime lets a service store its progress, and handle late duplicates.
	lingerTime = 2 * time.Second
)

// faultTurn is one fault for one contender. The writer is in this process, and the relay and the handler share another.
// Events with negative numbers are not counted.
type faultTurn struct {
	*turn

	stage         *stage
	service       faultContender
	duration      time.Duration
	backlogEvents int
	consumers     int // of the next process
	expected      expectation
	process       *process // nil while the service is stopped
	extras        int      // events with negative numbers
	outcome       faultOutcome
}

type step = func(context.Context) error

// inOrder stops at the first error.
func inOrder(ctx context.Context, steps ...step) error {
	for _, next := range steps {
		if err := next(ctx); err != nil {
			return err
		}
	}
	return nil
}

func sleep(duration time.Duration) step {
	return func(ctx context.Context) error { return backoff.Sleep(ctx, duration) }
}

// take lets the fault meet a working service, and fills in the outcome.
func (t *faultTurn) take(ctx context.Context, f fault) (err error) {
	if t.dir, err = os.MkdirTemp("", "millrace-bench-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.stop(ctx), os.RemoveAll(t.dir)) }()
	if err := inOrder(ctx, t.prepare, t.start, t.probe); err != nil {
		return err
	}
	if err := inOrder(ctx, f.steps(t)...); err != nil {
		return err
	}
	if err := inOrder(ctx, t.probe, sleep(lingerTime), t.stop); err != nil {
		return err
	}
	effects, err := t.effects(ctx)
	t.outcome.compare(effects, t.expected)
	return err
}

func (t *faultTurn) prepare(ctx context.Context) error {
	return errors.Join(createTopics(ctx, t.admin, 1, t.poisonTopic()), t.exec(ctx, ordersTableSQL, effectsTableSQL), t.service.createTables(ctx, t.turn))
}

func (t *faultTurn) start(context.Context) error      { return t.startProcess(false) }
func (t *faultTurn) startRelay(context.Context) error { return t.startProcess(true) }

func (t *faultTurn) startProcess(relayOnly bool) error {
	command, err := childCommand(serviceMarker, serviceSettings{
		Contender: t.contender, Consumer: t.id, Topic: t.topic, Database: t.database.String(), Dir: t.dir, Brokers: t.brokers,
		Consumers: t.consumers, RelayOnly: relayOnly,
	})
	if err == nil {
		t.process, err = start(command, filepath.Join(t.dir, "service.log"))
	}
	return err
}

func (t *faultTurn) stop(context.Context) error {
	if t.process == nil {
		return nil
	}
	defer func() { t.process = nil }()
	if err := t.process.stop(); err != nil {
		return err
	}
	state := t.process.command.ProcessState
	if isMillrace(t.contender) && !state.Success() {
		return fmt.Errorf("the service did not stop cleanly (%s)%s", state, tail(t.process.log))
	}
	return nil
}

// await polls until ready returns true. It fails if the service exits, or if the wait is longer than the limit.
func (t *faultTurn) await(ctx context.Context, what string, limit time.Duration, ready func(context.Context) (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := t.process.await(ctx, ready); err != nil {
		return fmt.Errorf("wait for %s: %w%s", what, err, tail(t.process.log))
	}
	select {
	case <-t.process.Exited():
		return t.stop(ctx) // says why
	default:
		return nil
	}
}

// writeEvents commits the counted events one after the other.
func (t *faultTurn) writeEvents(ctx context.Context) error {
	for n := range faultEvents {
		if err := placeOrder(ctx, t.service, t.db, t.topic, change{Event: n, Order: aggregate(n, faultKeys)}); err != nil {
			return fmt.Errorf("write event %d: %w", n, err)
		}
	}
	return nil
}

// writeExtra commits an event that is not counted, and that has a key of its own.
func (t *faultTurn) writeExtra(ctx context.Context, note string) error {
	t.extras++
	return placeOrder(ctx, t.service, t.db, t.topic, change{Event: -t.extras, Order: fmt.Sprint("extra-", t.extras), Note: note})
}

// probe waits until one more event has taken effect. So a slow start is not mistaken for a result of the fault.
func (t *faultTurn) probe(ctx context.Context) error {
	if err := t.writeExtra(ctx, ""); err != nil {
		return err
	}
	return t.await(ctx, "an event after the start or the fault", recoveryPatience, func(ctx context.Context) (handled bool, err error) {
		err = t.db.QueryRowContext(ctx, "select exists (select from effects where n = $1)", -t.extras).Scan(&handled)
		return handled, err
	})
}

// countMeanwhile is the last step before a fault ends.
func (t *faultTurn) countMeanwhile(ctx context.Context) error {
	effects, err := t.effects(ctx)
	t.outcome.Meanwhile = new(tallyEffects(effects).Distinct)
	return err
}

// recovery counts what the service achieves by itself. If events are missing then, it applies the remedy, which may be nil.
func (t *faultTurn) recovery(quiet time.Duration, r *remedy) step {
	return func(ctx context.Context) error {
		o, began := &t.outcome, time.Now()
		err := t.settle(ctx, quiet, func(ctx context.Context) (_ int, err error) {
			o.Unaided, o.Poisoned, err = t.count(ctx)
			return o.Unaided + o.Poisoned, err
		})
		o.WaitSeconds = time.Since(began).Seconds()
		if err != nil || o.Unaided == faultEvents || r == nil {
			return err
		}
		o.Remedy = r.text
		if err := r.apply(ctx, t); err != nil {
			return fmt.Errorf("%s: %w", r.text, err)
		}
		return t.awaitEffects(ctx)
	}
}

func (t *faultTurn) awaitEffects(ctx context.Context) error {
	return t.settle(ctx, recoveryPatience, func(ctx context.Context) (int, error) {
		effects, err := t.effects(ctx)
		return tallyEffects(effects).Distinct, err
	})
}

// settle waits until count has reached all events, or has not changed for the quiet time.
func (t *faultTurn) settle(ctx context.Context, quiet time.Duration, count func(context.Context) (int, error)) error {
	last, moved := 0, time.Now()
	return t.await(ctx, "the events", topicTimeout, func(ctx context.Context) (bool, error) {
		events, err := count(ctx)
		if events != last {
			last, moved = events, time.Now()
		}
		return events == t.expected.effects || time.Since(moved) > quiet, err
	})
}

// count returns how many events have taken effect, and how many others lie in the poison topic.
func (t *faultTurn) count(ctx context.Context) (handled, poisoned int, err error) {
	records, recordsErr := t.poisonedRecords(ctx)
	events, effectsErr := t.effects(ctx)
	if err := errors.Join(recordsErr, effectsErr); err != nil {
		return 0, 0, err
	}
	handled = tallyEffects(events).Distinct
	for _, record := range records {
		var c change
		if err := json.Unmarshal(record.Value, &c); err != nil {
			return 0, 0, fmt.Errorf("read %s: %w", record.Topic, err)
		}
		events = append(events, int64(c.Event))
	}
	return handled, tallyEffects(events).Distinct - handled, nil
}

// effects returns the events of the handler's committed rows, in the order of the inserts.
func (t *faultTurn) effects(ctx context.Context) (events []int64, err error) {
	err = t.db.QueryRowContext(ctx, "select array(select n from effects order by id)").Scan(pq.Array(&events))
	return events, err
}

func (t *faultTurn) poisonedRecords(ctx context.Context) (records []*kgo.Record, err error) {
	if appended, err := measure.Appended(ctx, t.admin, t.poisonTopic()); err != nil || appended == 0 { // a scan costs a client
		return nil, err
	}
	err = scan(ctx, t.brokers, t.poisonTopic(), func(r *kgo.Record) { records = append(records, r) })
	return records, err
}

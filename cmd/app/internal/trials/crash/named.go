package crash

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/millrace-go/millrace/internal/database/commandconn"
	"github.com/millrace-go/millrace/lab"
)

// named returns the cases that are not crash points.
func named() []Case {
	plain := func(name, what, expected string, play func(context.Context, *turn) error) Case {
		return Case{Name: name, Relays: 1, Batch: 50, play: func(ctx context.Context, s *stage, _ *rand.Rand, result *Result) error {
			s.batch = 50
			result.What, result.Expected = what, expected
			return play(ctx, &turn{cell: cell{relays: 1, batch: 50}, stage: s, result: result})
		}}
	}
	return []Case{
		plain("rollback", "the business transaction rolls back", "0 business rows, 0 events", rollback),
		plain("committed", "every connection is closed and opened again", "business rows and pending events are both there", committed),
		plain("send-before-mark", "killed when the broker has it, before the receipt", "2 deliveries of one event_id, 1 effect", sendBeforeMark),
		plain("mark-before-send", "the wrong order, as a counter-example", "marked as sent, 0 deliveries, and the checker reports the loss", markBeforeSend),
		plain("stale-claim", "an owner wakes up after a takeover", "its receipts change 0 rows; 2 deliveries of one event_id, 1 effect", staleClaim),
		plain("batch", "of a batch part is accepted, one refused, one unknown", "receipts for what is confirmed only; the rest is recovered", mixedBatch),
		plain("restored", "the consumer's database is restored from a backup", "each effect once, with no command from an operator", restored),
		plain("two-databases", "two databases consume in one group",
			"a refusal skips nothing; otherwise an error is logged, and checker and ledger find the gap", twoDatabases),
	}
}

func rollback(ctx context.Context, t *turn) error {
	writer, err := t.start(workerSpec{Role: writerRole, Operations: numbers(0, 10), PerTransaction: 2, RollBack: true})
	if err != nil {
		return err
	}
	if err := await(ctx, writer.exited); err != nil {
		return err
	}
	if err := t.handled(ctx); err != nil {
		return err
	}
	if err := t.rows(ctx, 0, 0); err != nil {
		return err
	}
	return t.judge(ctx, t.result)
}

func committed(ctx context.Context, t *turn) error {
	t.ask(numbers(0, 10))
	if err := t.write(ctx); err != nil { // its process has ended, and so have its connections
		return err
	}
	reopened := sql.OpenDB(commandconn.Connector{Address: t.dsn})
	defer reopened.Close()
	shared := t.db
	t.db = reopened
	err := t.rows(ctx, 10, 10)
	t.db = shared
	if err != nil {
		return err
	}
	if err := t.handled(ctx); err != nil {
		return err
	}
	return t.judge(ctx, t.result)
}

// rows compares the numbers of business rows and pending events with the expected numbers.
func (t *turn) rows(ctx context.Context, business, pending int) error {
	rows, err := t.count(ctx, "select count(*) from {{journal}}.change")
	if err != nil {
		return err
	}
	events, err := t.count(ctx, "select count(*) from {{schema}}.outbox_status where state <> 'sent'")
	if err != nil {
		return err
	}
	t.result.Observed["business_rows"], t.result.Observed["pending_events"] = rows, events
	if rows != business || events != pending {
		t.result.add(fmt.Sprintf("%d business rows and %d pending events", rows, events))
	}
	return nil
}

// handled sends and handles all committed events, then stops the workers.
func (t *turn) handled(ctx context.Context) error {
	if err := t.relayWith(ctx, 1); err != nil {
		return err
	}
	if err := t.startAndAwait(ctx, workerSpec{Role: consumerRole}); err != nil {
		return err
	}
	return t.settle(ctx)
}

// one writes one event and crashes the relay that sends it.
func (t *turn) one(ctx context.Context, f fault, spec workerSpec) error {
	t.ask([]int{0})
	if err := t.write(ctx); err != nil {
		return err
	}
	if err := t.startAndAwait(ctx, workerSpec{Role: consumerRole}); err != nil {
		return err
	}
	t.role, t.action, t.fault = relayRole, f.Action, &f
	spec.Role, spec.Name = relayRole, faulty
	return t.crash(ctx, spec)
}

func sendBeforeMark(ctx context.Context, t *turn) error {
	if err := t.one(ctx, fault{Seam: onAcknowledged, Nth: 1, Action: Kill}, workerSpec{}); err != nil {
		return err
	}
	if err := t.settle(ctx); err != nil {
		return err
	}
	return t.twice(ctx)
}

// twice expects two deliveries and one effect, and then judges the history. Each lease that a stall has cost can add a delivery.
func (t *turn) twice(ctx context.Context) error {
	h, err := t.history(ctx)
	if err != nil {
		return err
	}
	lost, err := t.lostLeases(ctx)
	if err != nil {
		return err
	}
	most := 2
	for _, l := range lost {
		if l.stalled {
			most++
		}
	}
	t.result.Observed["deliveries"] = len(h.Records)
	if len(h.Records) < 2 || len(h.Records) > most || len(h.Effects) != 1 {
		t.result.add(fmt.Sprintf("%d deliveries and %d effects", len(h.Records), len(h.Effects)))
	}
	if !t.result.Reached {
		t.result.add(notReached)
	}
	return t.judge(ctx, t.result)
}

func markBeforeSend(ctx context.Context, t *turn) error {
	if err := t.one(ctx, fault{Seam: afterStatement, Kind: receiptStatement, Nth: 1, Action: Kill}, workerSpec{Unsent: true}); err != nil {
		return err
	}
	if err := t.settle(ctx); err != nil {
		return err
	}
	h, err := t.history(ctx)
	if err != nil {
		return err
	}
	reported := 0
	for _, v := range lab.Judge(h) {
		if v.Kind == lab.ReceiptWithoutRecord {
			reported++
			continue
		}
		t.result.add(v.String())
	}
	count(h, t.result.Observed)
	t.result.Kills = t.kills
	t.result.Observed["receipts"], t.result.Observed["deliveries"], t.result.Observed["losses_reported"] = len(h.Receipts), len(h.Records), reported
	if len(h.Receipts) != 1 || len(h.Records) != 0 || reported != 1 {
		t.result.add(fmt.Sprintf("%d receipts, %d deliveries, %d losses reported", len(h.Receipts), len(h.Records), reported))
	}
	return nil
}

func staleClaim(ctx context.Context, t *turn) error {
	if err := t.one(ctx, fault{Seam: onAcknowledged, Nth: 1, Action: Stop}, workerSpec{}); err != nil {
		return err
	}
	stale := t.named(faulty)
	if err := await(ctx, stale.fenced, stale.exited); err != nil {
		t.result.add("the stale owner was not refused: " + err.Error())
	}
	if err := t.settle(ctx); err != nil {
		return err
	}
	receipts, err := t.count(ctx, "select count(*) from {{schema}}.outbox_receipt")
	if err != nil {
		return err
	}
	t.result.Observed["receipts"] = receipts
	if receipts != 1 {
		t.result.add(fmt.Sprintf("%d receipts of one event", receipts))
	}
	return t.twice(ctx) // This also checks that the receipt is under the latest claim.
}

// named is the worker of that name.
func (s *stage) named(name string) *process {
	for _, p := range s.processes {
		if p.spec.Name == name {
			return p
		}
	}
	return nil
}

func mixedBatch(ctx context.Context, t *turn) error {
	t.ask(numbers(0, 12))
	if err := t.write(ctx); err != nil {
		return err
	}
	if err := t.startAndAwait(ctx, workerSpec{Role: consumerRole}); err != nil {
		return err
	}
	relay, err := t.start(workerSpec{Role: relayRole, Name: faulty, Mixed: true})
	if err != nil {
		return err
	}
	if err := await(ctx, relay.reached, relay.exited); err != nil {
		t.result.add(notReached)
	}
	if err := t.settled(ctx, t.is(1, "select count(*) from {{schema}}.outbox_status where state = 'retrying'")); err != nil {
		return err
	}
	if err := t.settled(ctx, t.is(6, "select count(*) from {{schema}}.outbox_receipt")); err != nil {
		return err
	}
	relay.kill()
	t.kills++
	t.injected(relayRole, time.Now())
	confirmed, err := t.count(ctx, "select count(*) from {{schema}}.outbox_receipt")
	if err != nil {
		return err
	}
	recoverable, err := t.count(ctx, unsentSQL)
	if err != nil {
		return err
	}
	t.result.Observed["confirmed"], t.result.Observed["recoverable"] = confirmed, recoverable
	if confirmed != 6 || recoverable != 6 {
		t.result.add(fmt.Sprintf("%d receipts and %d events to recover", confirmed, recoverable))
	}
	if err := t.relayWith(ctx, 1); err != nil {
		return err
	}
	if err := t.settle(ctx); err != nil {
		return err
	}
	return t.judge(ctx, t.result)
}

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/lib/pq"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/internal/tools/service"
)

// largeBytes is twice the default limit of Kafka and of its clients.
const largeBytes = 2 << 20

const largeEvent = "large-event"

// fault has the same steps for each contender. They begin and end with a running service, and they write the counted events.
type fault struct {
	name  string
	steps func(t *faultTurn) []step
}

// kafkaFaults are the faults that faultContenders meet.
func kafkaFaults() []fault {
	return []fault{
		{"kill", func(t *faultTurn) []step { return append(t.killHalfway(), t.sendAgain) }},
		{"outage", func(t *faultTurn) []step {
			return []step{
				t.pauseHalfway, t.awaitSent, sleep(lingerTime), // or the result would depend on what the relay sends again
				t.countMeanwhile, t.stopPostgres, t.clear(pause), sleep(t.duration), t.startPostgres, t.afterPassingFault,
			}
		}},
		{"open-transaction", func(t *faultTurn) []step { return []step{t.writeDuringTransaction, t.afterPassingFault} }},
		{largeEvent, func(t *faultTurn) []step {
			return []step{t.writeLarge, t.writeEvents, t.recovery(remedyPatience, t.service.oversize)}
		}},
		{"one-fails", func(t *faultTurn) []step { return t.failing(failFirst) }},
		{"all-fail", func(t *faultTurn) []step { return t.failing(failAll) }},
		{"restore", func(t *faultTurn) []step {
			return []step{
				t.leaveUnread, t.backUp, t.start, t.awaitEffects, sleep(lingerTime), t.stop, t.requireEachOnce,
				t.restore, t.start, t.probe, t.recovery(remedyPatience, t.service.restored),
			}
		}},
		{"deleted-records", func(t *faultTurn) []step {
			return []step{t.leaveUnread, t.deleteRecords, t.start, t.probe, t.recovery(remedyPatience, t.service.expired)}
		}},
	}
}

func (t *faultTurn) killHalfway() []step {
	return []step{t.pauseHalfway, t.kill, t.clear(pause), t.countMeanwhile, t.start, t.afterPassingFault}
}

func (t *faultTurn) afterPassingFault(ctx context.Context) error {
	return t.recovery(recoveryPatience, t.service.poisoned)(ctx)
}

func (t *faultTurn) set(f flagFile) step { return func(context.Context) error { return f.set(t.dir) } }
func (t *faultTurn) clear(f flagFile) step {
	return func(context.Context) error { return f.clear(t.dir) }
}

// pauseHalfway returns while a handler has an uncommitted effect.
func (t *faultTurn) pauseHalfway(ctx context.Context) error {
	if err := inOrder(ctx, t.set(pause), t.writeEvents); err != nil {
		return err
	}
	return t.await(ctx, "a paused handler", patience, func(context.Context) (bool, error) { return paused.isSet(t.dir) })
}

func (t *faultTurn) kill(context.Context) error {
	defer func() { t.process = nil }()
	return t.process.Kill()
}

// sendAgain doubles each record of the topic, and waits until the consumer has passed the copies. A kill alone repeats a handled event
// only by chance.
func (t *faultTurn) sendAgain(ctx context.Context) error {
	var records []*kgo.Record
	if err := scan(ctx, t.brokers, t.topic, func(r *kgo.Record) { records = append(records, r) }); err != nil {
		return err
	}
	if err := t.appendCopies(ctx, records); err != nil {
		return err
	}
	return t.await(ctx, "the copies", recoveryPatience, func(ctx context.Context) (bool, error) {
		offsets, err := kadm.NewClient(t.admin).FetchOffsets(ctx, t.id)
		var passed int64
		for _, o := range offsets[t.topic] {
			passed += max(o.At, 0)
		}
		return passed >= int64(2*len(records)), errors.Join(err, offsets.Error())
	})
}

func (t *faultTurn) appendCopies(ctx context.Context, records []*kgo.Record) error {
	copies := make([]*kgo.Record, len(records))
	for i, r := range records {
		copies[i] = &kgo.Record{Topic: t.topic, Key: r.Key, Value: r.Value, Headers: r.Headers}
	}
	return t.admin.ProduceSync(ctx, copies...).FirstErr()
}

// disconnect closes the writer's idle connections.
func (t *faultTurn) disconnect() {
	t.db.SetMaxIdleConns(0)
	t.db.SetMaxIdleConns(connections)
}

func (t *faultTurn) stopPostgres(context.Context) error {
	t.disconnect()
	return t.stage.postgres.Stop()
}

func (t *faultTurn) startPostgres(ctx context.Context) error {
	restarted, err := service.StartPostgres(ctx, t.stage.postgres.Config())
	if err == nil {
		t.stage.postgres = restarted
	}
	return err
}

// writeDuringTransaction keeps a transaction open that has written to an unrelated table.
func (t *faultTurn) writeDuringTransaction(ctx context.Context) (err error) {
	if err := t.exec(ctx, "create table reports (n int)"); err != nil {
		return err
	}
	tx, err := t.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, tx.Rollback()) }()
	if _, err := tx.ExecContext(ctx, "insert into reports values (1)"); err != nil {
		return err
	}
	return inOrder(ctx, t.writeEvents, sleep(t.duration), t.countMeanwhile)
}

func (t *faultTurn) writeLarge(ctx context.Context) error {
	err := t.writeExtra(ctx, strings.Repeat("x", largeBytes))
	if errors.Is(err, event.ErrInvalid) {
		t.outcome.Refused = true
		return nil
	}
	return err
}

func (t *faultTurn) failing(f flagFile) []step {
	return []step{t.set(f), t.writeEvents, sleep(t.duration), t.countMeanwhile, t.clear(f), t.afterPassingFault}
}

// leaveUnread ends with the events in Kafka, and with the service stopped.
func (t *faultTurn) leaveUnread(ctx context.Context) error {
	return inOrder(ctx, sleep(lingerTime), t.stop, t.startRelay, t.writeEvents, t.awaitSent, sleep(lingerTime), t.stop)
}

func (t *faultTurn) awaitSent(ctx context.Context) error {
	return t.await(ctx, "the relay", recoveryPatience, func(ctx context.Context) (bool, error) {
		records, err := measure.Appended(ctx, t.admin, t.topic)
		return records >= int64(faultEvents+t.extras), err
	})
}

func (t *faultTurn) backUp(ctx context.Context) error {
	t.disconnect()
	_, err := t.stage.db.ExecContext(ctx, "create database backup template "+pq.QuoteIdentifier(t.id))
	return err
}

// requireEachOnce checks the effects that a restore is about to undo.
func (t *faultTurn) requireEachOnce(ctx context.Context) error {
	effects, err := t.effects(ctx)
	if err != nil {
		return err
	}
	var o faultOutcome
	o.conclude(effects)
	if o.trouble() {
		return fmt.Errorf("before the restore, %d events were lost, %d duplicated and %d out of order", o.Lost, o.Duplicated, o.Reordered)
	}
	return nil
}

func (t *faultTurn) restore(ctx context.Context) error {
	t.disconnect()
	if _, err := t.stage.db.ExecContext(ctx, "drop database "+pq.QuoteIdentifier(t.id)+" with (force)"); err != nil {
		return err
	}
	_, err := t.stage.db.ExecContext(ctx, "alter database backup rename to "+pq.QuoteIdentifier(t.id))
	return err
}

// deleteRecords empties the topic, as Kafka's retention would.
func (t *faultTurn) deleteRecords(ctx context.Context) error {
	admin := kadm.NewClient(t.admin)
	ends, err := admin.ListEndOffsets(ctx, t.topic)
	if err := errors.Join(err, ends.Error()); err != nil {
		return err
	}
	deleted, err := admin.DeleteRecords(ctx, ends.Offsets())
	return errors.Join(err, deleted.Error())
}

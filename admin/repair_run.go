package admin

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/database/lease"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/outbox"
)

const (
	// repairPage is how many events of a repair are read at once.
	repairPage = 500
	// keepsPerLease is how often in a lease's length a waiting repair checks whether a renewal is due.
	keepsPerLease = 10
)

var (
	//go:embed sql/repair_renew.sql
	repairRenewSQL string
	//go:embed sql/repair_next.sql
	repairNextSQL string
	//go:embed sql/repair_paused.sql
	repairPausedSQL string
	//go:embed sql/repair_result.sql
	repairResultSQL string
)

const repairGoneSQL = `select case when exists (select from {{schema}}.erased(array[$1::text])) then 'erased' else 'no longer in the outbox' end`

var errPaused = errors.New("its topic or aggregate is paused: resume it, then repair again")

// repairRun is the state of a repair while this process has its lease.
type repairRun struct {
	*Client
	id        string
	publisher ledger.Publisher
	request   RepairRequest
	report    *RepairReport
	events    []*pickedEvent // in the order of their N
	exclusions

	lease *lease.Row
	next  time.Time // when the next event may be sent
}

func (r *repairRun) drive(ctx context.Context) error {
	fields := watermill.LogFields{"repair_id": r.id, "run_id": r.report.RunID, "events": r.report.Count}
	r.logger.Info("Repair begins", fields)
	for after := int64(0); ; {
		page, err := postgres.Collect(ctx, r.db, func(e *RepairEvent) []any { return []any{&e.N, &e.EventID, &e.Shard, &e.Position} },
			r.query(repairNextSQL), r.id, after, repairPage)
		if err != nil {
			return err
		}
		for _, e := range page {
			if err := r.wait(ctx); err != nil {
				return err
			}
			if err := r.resend(ctx, e); err != nil {
				return fmt.Errorf("event %s: %w", e.EventID, err)
			}
			after = e.N
			r.progress(ledger.Progress{RunID: r.report.RunID, Pass: reconciliation.PassRepair, Done: r.report.Count - r.report.Waiting, Total: r.report.Count})
		}
		if len(page) < repairPage {
			r.logger.Info("Repair has ended", fields)
			return nil
		}
	}
}

// wait keeps the lease until the next event may be sent.
func (r *repairRun) wait(ctx context.Context) error {
	err := r.lease.Wait(ctx, time.Until(r.next))
	r.next = time.Now().Add(time.Duration(float64(time.Second) / r.request.PerSecond))
	return err
}

// resend sends one event and records the result.
func (r *repairRun) resend(ctx context.Context, e RepairEvent) error {
	records, err := outbox.Tables{Schema: r.config.Schema}.Records(ctx, r.db, e.Shard, []int64{e.Position})
	switch {
	case permanent(err):
		return r.refused(ctx, e, err)
	case err != nil:
		return err
	case len(records) == 0 || records[0].EventID != e.EventID:
		e.Result = reconciliation.ResendSkipped
		if err := postgres.QueryRow(ctx, r.db, r.query(repairGoneSQL), e.EventID).Scan(&e.Detail); err != nil {
			return err
		}
		return r.note(ctx, e)
	}
	record := records[0]
	metadata := record.Message.Metadata
	var paused bool
	var now time.Time
	err = postgres.QueryRow(ctx, r.db, r.query(repairPausedSQL), record.Topic, metadata[event.AggregateTypeKey], metadata[event.AggregateIDKey]).
		Scan(&paused, &now)
	switch {
	case err != nil:
		return err
	case paused:
		return errPaused
	}
	if old, err := r.agedOut(ctx, e.EventID, now); err != nil {
		return err
	} else if old {
		e.Result, e.Detail = reconciliation.ResendSkipped, "could take effect twice by now"
		r.report.AtRisk++
		return r.note(ctx, e)
	}
	if newer, err := r.passedBy(ctx, e); err != nil {
		return err
	} else if newer != "" {
		e.Topic = record.Topic
		return r.note(ctx, r.report.addPassed(e, newer))
	}
	receipt, err := r.publish(ctx, record)
	switch {
	case permanent(err):
		return r.refused(ctx, e, err)
	case err != nil:
		return fmt.Errorf("to topic %s: %w", record.Topic, err)
	}
	e.Result, e.Topic, e.Partition, e.Offset = reconciliation.ResendSent, record.Topic, &receipt.Partition, &receipt.Offset
	return r.note(ctx, e)
}

// answer is the publisher's result for one event.
type answer struct {
	receipt event.Receipt
	err     error
}

// publish returns the event's receipt. The publisher may try only while the lease lasts, because another process may then continue the
// repair, and a late duplicate would follow that process's newer events. If the lease ends before the first try, publish renews it and
// tries once more.
func (r *repairRun) publish(ctx context.Context, record outbox.Record) (event.Receipt, error) {
	result, leaseEnded := r.publishUnderLease(ctx, record)
	cameTooLate := leaseEnded && errors.Is(result.err, event.ErrNotAttempted)
	if cameTooLate && ctx.Err() == nil {
		result, _ = r.publishUnderLease(ctx, record)
	}
	return result.receipt, result.err
}

// publishUnderLease sends the event once, and renews the lease while it waits for the answer.
func (r *repairRun) publishUnderLease(ctx context.Context, record outbox.Record) (result answer, leaseEnded bool) {
	if err := r.lease.Keep(ctx); err != nil {
		return answer{err: err}, false
	}
	held, giveUp := context.WithCancel(context.WithoutCancel(ctx))
	defer giveUp()
	expiry := time.AfterFunc(r.lease.Left(), giveUp)
	defer expiry.Stop()

	answers := make(chan answer, 1)
	// The clock gives a generation above any that has failed with this publisher.
	generation := uint64(time.Now().UnixNano())
	r.publisher.Produce(transport.WithLease(ctx, held.Done()), record.Topic, generation, []*message.Message{record.Message},
		func(_ int, receipt event.Receipt, err error) { answers <- answer{receipt, err} })
	for {
		select {
		case result := <-answers:
			return result, held.Err() != nil
		case <-ctx.Done():
			return lateAnswer(answers, ctx.Err()), false
		case <-time.After(r.config.Ledger.Lease / keepsPerLease):
			r.prolong(ctx, expiry)
		}
	}
}

// prolong keeps the lease, and moves expiry to its end. A failure does not end the send, because the next try may still be in time.
func (r *repairRun) prolong(ctx context.Context, expiry *time.Timer) {
	if err := r.lease.Keep(ctx); err != nil {
		r.logger.Debug("Cannot renew the repair's lease", watermill.LogFields{"repair_id": r.id, "error": err.Error()})
		return
	}
	expiry.Reset(r.lease.Left())
}

// lateAnswer waits a little longer for the answer after an interruption, to avoid sending the event twice.
func lateAnswer(answers <-chan answer, interruption error) answer {
	select {
	case result := <-answers:
		return result
	case <-time.After(postgres.SettleTimeout):
		return answer{err: fmt.Errorf("whether it was sent is unknown: %w", interruption)}
	}
}

// refused records that an event cannot be sent, and returns the error that ends the repair.
func (r *repairRun) refused(ctx context.Context, e RepairEvent, reason error) error {
	e.Result, e.Detail = reconciliation.ResendFailed, reason.Error()
	if err := r.note(ctx, e); err != nil {
		return errors.Join(reason, err)
	}
	return fmt.Errorf("%w: %w; fix the cause, or explain the finding, then repair again", reconciliation.ErrRefused, reason)
}

// note records the result of an event, even after ctx has ended.
func (r *repairRun) note(ctx context.Context, e RepairEvent) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), postgres.SettleTimeout)
	defer cancel()
	var topic any
	if e.Result == reconciliation.ResendSent {
		topic = e.Topic
	}
	n, err := postgres.Affected(postgres.Exec(ctx, r.db, r.query(repairResultSQL), r.id, r.lease.Until, e.N, e.Result, e.Detail, topic, e.Partition, e.Offset))
	switch {
	case err != nil:
		return fmt.Errorf("record its result: %w", err)
	case n == 0:
		return reconciliation.ErrRepairLost
	}
	r.report.Waiting--
	switch e.Result {
	case reconciliation.ResendSent:
		r.report.Sent++
	case reconciliation.ResendSkipped:
		r.report.Skipped++
	default:
		r.report.Failed++
	}
	return nil
}

// permanent reports whether the event itself is the reason for a refusal.
func permanent(err error) bool {
	return event.IsPermanent(err) && !errors.Is(err, event.ErrNotAttempted)
}

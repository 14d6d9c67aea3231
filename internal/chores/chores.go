// Package chores has the changes that only the command and the console make. They are previewed and applied like an admin.Change, and by
// the same rule: a confirmation names the previewed things, and Apply changes no others.
package chores

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/calls"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/stuck"
	"github.com/millrace-go/millrace/internal/admin/timers"
	"github.com/millrace-go/millrace/internal/base/kind"
)

// Change is an admin.Change, or a change of this package.
type Change[R any] interface {
	Preview(ctx context.Context) (admin.Preview[R], error)
	Apply(ctx context.Context, confirm string, by inbox.By) (R, error)
}

// listed changes things that its caller has found. do changes them by name, so no other can enter after the check. It returns those that
// it has changed, also with an error.
type listed[E any] struct {
	found []E
	name  func(E) []string
	do    func(context.Context, inbox.By) ([]E, error)
}

func (l listed[E]) confirmation() string {
	var set confirmation.Set
	for _, e := range l.found {
		set.Add(l.name(e)...)
	}
	return set.String()
}

func (l listed[E]) Preview(context.Context) (admin.Preview[[]E], error) {
	return admin.Preview[[]E]{Count: int64(len(l.found)), Confirm: l.confirmation(), Report: l.found}, nil
}

func (l listed[E]) Apply(ctx context.Context, confirm string, by inbox.By) ([]E, error) {
	if err := confirmation.Check(confirm, l.confirmation()); err != nil {
		return nil, err
	}
	return l.do(ctx, by)
}

// CancelTimers cancels timers. Its report leaves out a timer that has fired or changed meanwhile.
func CancelTimers(db *sql.DB, schema string, found []timers.Timer) Change[[]timers.Timer] {
	name := func(t timers.Timer) []string { return []string{strconv.FormatInt(t.ID, 10)} }
	return listed[timers.Timer]{found, name, func(ctx context.Context, by inbox.By) ([]timers.Timer, error) {
		cancelled, err := timers.Cancel(ctx, db, schema, timers.IDs(found), by)
		return slices.DeleteFunc(slices.Clone(found), func(t timers.Timer) bool { return !slices.Contains(cancelled, t.ID) }), err
	}}
}

// ForgetSeries forgets an overdue series. If it has changed meanwhile, the error has the kind Conflict.
func ForgetSeries(db *sql.DB, schema string, series timers.Series) Change[[]timers.Series] {
	found, name := []timers.Series{series}, func(s timers.Series) []string { return []string{s.Topic, s.EventType, s.Key} }
	return listed[timers.Series]{found, name, func(ctx context.Context, by inbox.By) ([]timers.Series, error) {
		if forgotten, err := series.Forget(ctx, db, schema, by); !forgotten {
			return nil, cmp.Or(err, fmt.Errorf("%w: the series has ticked or was removed meanwhile", kind.Conflict))
		}
		return found, nil
	}}
}

// RecordOutcome gives calls an outcome, or replaces an operator's. Its report leaves out a call that has changed meanwhile.
func RecordOutcome(db *sql.DB, schema string, found []calls.Call, outcome []byte, replace bool) Change[[]calls.Call] {
	name := func(c calls.Call) []string { return []string{c.Consumer, c.EventID, c.Step} }
	return listed[calls.Call]{found, name, func(ctx context.Context, by inbox.By) ([]calls.Call, error) {
		recorded := []calls.Call{}
		for _, call := range found {
			if err := call.Record(ctx, db, schema, outcome, replace, by); err == nil {
				recorded = append(recorded, call)
			} else if !errors.Is(err, calls.ErrChanged) {
				return recorded, err
			}
		}
		return recorded, nil
	}}
}

// SetAside makes a stuck event a dead letter, and waits that long for its consumer.
func SetAside(db *sql.DB, schema string, e stuck.Event, wait time.Duration) Change[[]stuck.Event] {
	name := func(e stuck.Event) []string { return []string{e.Consumer, e.EventID} }
	return listed[stuck.Event]{[]stuck.Event{e}, name, func(ctx context.Context, by inbox.By) ([]stuck.Event, error) {
		if err := stuck.SetAside(ctx, db, schema, e, by, wait); err != nil {
			return nil, err
		}
		e.State, e.Requested = inbox.StateDead, true
		return []stuck.Event{e}, nil
	}}
}

// Dismiss gives up skipped events, and reports their number. If there are none, the error has the kind NotFound.
func Dismiss(store *inboxstore.Store, skips inboxstore.Skips) Change[int64] {
	return dismissal{store, skips}
}

// dismissal names its events by a digest, because they can be millions.
type dismissal struct {
	store *inboxstore.Store
	inboxstore.Skips
}

func (d dismissal) Preview(ctx context.Context) (admin.Preview[int64], error) {
	found, err := d.store.DismissSkipped(ctx, d.Skips, nil, inbox.By{}, true)
	return admin.Preview[int64]{Count: found.Events, Confirm: d.confirmation(found), Report: found.Events}, cmp.Or(err, d.check(found, admin.Any))
}

func (d dismissal) Apply(ctx context.Context, confirm string, by inbox.By) (int64, error) {
	var digest *string // the statement checks it again
	if confirm != admin.Any {
		counted, err := d.store.DismissSkipped(ctx, d.Skips, nil, by, true)
		if err := cmp.Or(err, d.check(counted, confirm)); err != nil {
			return 0, err
		}
		digest = &counted.Digest
	}
	found, err := d.store.DismissSkipped(ctx, d.Skips, digest, by, false)
	return found.Events, cmp.Or(err, d.check(found, confirm))
}

// confirmation has the consumer too, because another one may have skipped the same events.
func (d dismissal) confirmation(found inboxstore.Skipped) string {
	return confirmation.Counted(found.Events, d.Consumer, found.Digest)
}

func (d dismissal) check(found inboxstore.Skipped, confirm string) error {
	if err := confirmation.Check(confirm, d.confirmation(found)); err != nil || found.Events > 0 {
		return err
	}
	return fmt.Errorf("consumer %q has no such skipped event of topic %q: %w", d.Consumer, d.Topic, inbox.ErrNotFound)
}

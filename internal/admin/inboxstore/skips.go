package inboxstore

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// A consumer records an event as a skip if none of its processes has a route for the type. An operator can refill such an event
// later, or dismiss it.

//go:embed sql/dismiss.sql
var dismissSQL string

// The values of DeadLetter.Skip. The row of a skipped event has the state "done", although no handler has run.
const (
	SkipOpen      = "open"      // a refill can still deliver the event
	SkipDismissed = "dismissed" // an operator has given it up
)

// Skips selects a consumer's skipped events.
type Skips struct {
	// Consumer and Topic are required.
	Consumer, Topic string
	// Type is the events' type. The default is all types.
	Type string
}

// Validate returns an error that names every invalid field.
func (k Skips) Validate() error {
	errs := []error{roster.ValidateConsumer(k.Consumer), naming.ValidateTopic(k.Topic)}
	if !postgres.IsText(k.Type) {
		errs = append(errs, fmt.Errorf("%w: type %q has a NUL byte or invalid UTF-8", event.ErrInvalid, k.Type))
	}
	return errors.Join(errs...)
}

// DismissSkipped gives up events that a consumer has skipped because it had no route for them, and returns their number. No refill
// delivers them afterwards, and only their traces still show the skip. The change and its audit row are atomic. A dry run only counts.
//
// It also returns the value that confirms these events. It returns ErrNotFound if there are none, and confirmation.ErrChanged if confirm
// names others. A dry run ignores confirm.
func (s *Store) DismissSkipped(ctx context.Context, skips Skips, confirm string, by By, dryRun bool) (events int, current string, err error) {
	err = skips.Validate()
	if !dryRun {
		err = errors.Join(err, ValidateBy(by))
	}
	var found skipped
	if err == nil && (dryRun || confirm != confirmation.Any) {
		found, err = s.dismiss(ctx, skips, nil, by, true)
	}
	if err == nil && !dryRun {
		found, err = s.dismissConfirmed(ctx, skips, found, confirm, by)
	}
	if err == nil && found.events == 0 {
		err = fmt.Errorf("consumer %q has no such skipped event of topic %q: %w", skips.Consumer, skips.Topic, ErrNotFound)
	}
	if err != nil {
		return 0, "", fmt.Errorf("inbox: dismiss: %w", err)
	}
	return found.events, found.confirmation(), nil
}

// skipped is the row of dismiss.sql.
type skipped struct {
	events int
	digest string
}

func (k skipped) confirmation() string { return confirmation.Counted(int64(k.events), k.digest) }

// dismissConfirmed checks confirm twice: against the events that were counted, and against those that the statement has found.
func (s *Store) dismissConfirmed(ctx context.Context, skips Skips, counted skipped, confirm string, by By) (skipped, error) {
	if confirm == confirmation.Any {
		return s.dismiss(ctx, skips, nil, by, false)
	}
	if err := confirmation.Check(confirm, counted.confirmation()); err != nil {
		return skipped{}, err
	}
	found, err := s.dismiss(ctx, skips, &counted.digest, by, false)
	return found, cmp.Or(err, confirmation.Check(confirm, found.confirmation()))
}

func (s *Store) dismiss(ctx context.Context, skips Skips, digest *string, by By, dryRun bool) (skipped, error) {
	// The statement may take long, so it has no time limit. Attend ends it only if the database stops answering.
	return postgres.Attend(ctx, func(ctx context.Context) (k skipped, err error) {
		err = postgres.QueryRow(ctx, s.db, s.SQL(dismissSQL), skips.Consumer, skips.Topic, skips.Type, dryRun, digest, by.Actor, by.Reason).Scan(&k.events, &k.digest)
		return k, err
	}, s.db)
}

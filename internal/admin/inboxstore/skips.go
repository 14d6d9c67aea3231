package inboxstore

import (
	"context"
	_ "embed"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

// A consumer records an event as a skip if none of its processes has a route for the type. An operator can refill such an event
// later, or dismiss it.

//go:embed sql/dismiss.sql
var dismissSQL string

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

// Skipped identifies the events that Skips selects.
type Skipped struct {
	Events int64
	Digest string // of their ids
}

// DismissSkipped gives up events that a consumer has skipped because it had no route for them. No refill delivers them afterwards, and
// only their traces still show the skip. The change and its audit row are atomic.
//
// It returns the events that it has found. It changes none of them in a dry run, or if their digest differs from a given one.
func (s *Store) DismissSkipped(ctx context.Context, skips Skips, digest *string, by inbox.By, dryRun bool) (Skipped, error) {
	// The statement may take long, so it has no time limit. Attend ends it only if the database stops answering.
	return postgres.Attend(ctx, func(ctx context.Context) (k Skipped, err error) {
		err = postgres.QueryRow(ctx, s.db, s.SQL(dismissSQL), skips.Consumer, skips.Topic, skips.Type, dryRun, digest, by.Actor, by.Reason).Scan(&k.Events, &k.Digest)
		return k, failed("dismiss", err)
	}, s.db)
}

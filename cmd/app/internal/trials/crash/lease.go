package crash

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/lib/pq"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/lab"
)

// On a busy machine, the lab's short lease can run out without an injected fault, and events then repeat. This file distinguishes that from
// a broken relay, without asking the relay. Triggers record the leases. The lab also commits a row at a steady rate, its pulse. A late
// pulse is a stall of the server or the machine.

const (
	pulsePause = lease / 10

	// stallDelay is the sum of the pulse's delays that explains a lost lease. Short delays count too, because a relay needs over
	// ten round trips between its first two renewals.
	stallDelay = lease / 3

	// toleratedLosses is how many leases a relay may lose in one case without a stall. An injected fault can cost one, and the pulse
	// misses a delay of only the relay's process or connection.
	toleratedLosses = 2

	pulseSQL = `insert into {{journal}}.pulse default values`
)

var (
	//go:embed sql/lease_watch.sql
	leaseWatchSQL string
	//go:embed sql/lease_losses.sql
	leaseLossesSQL string
	//go:embed sql/lease_unproven.sql
	leaseUnprovenSQL string
)

// watchLeases adds the triggers, and starts the pulse. The pulse outlives ctx, until stopPulse is called.
func (s *stage) watchLeases(ctx context.Context) error {
	db := s.db
	if _, err := db.ExecContext(ctx, inSchema(s.name, leaseWatchSQL+";"+pulseSQL)); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	var pulse errgroup.Group
	pulse.Go(func() error {
		for backoff.Sleep(ctx, pulsePause) == nil {
			if _, err := db.ExecContext(ctx, inSchema(s.name, pulseSQL)); err != nil && ctx.Err() == nil {
				return fmt.Errorf("watch for stalls: %w", err)
			}
		}
		return nil
	})
	s.stopPulse = func() error {
		stop()
		return pulse.Wait()
	}
	return nil
}

// lostLease is a lease that its relay had to replace.
type lostLease struct {
	relay      string
	handedOver sql.NullTime // when its first shard was released or taken over
	replaced   time.Time
	stalled    bool
}

type lostLeases []lostLease

func (s *stage) lostLeases(ctx context.Context) (lostLeases, error) {
	return postgres.Collect(ctx, s.db, func(l *lostLease) []any { return []any{&l.relay, &l.handedOver, &l.replaced, &l.stalled} },
		inSchema(s.name, leaseLossesSQL), lease.Milliseconds(), pulsePause.Milliseconds(), stallDelay.Milliseconds())
}

// faults returns the times in which shards passed from a lost lease to another. So a loss explains an arrival under each lease, but not
// two arrivals before the loss or after it.
func (lost lostLeases) faults() (faults []lab.Fault) {
	for _, l := range lost {
		if l.stalled { // The server may still carry out a send that the relay has given up.
			l.replaced = l.replaced.Add(lease)
		}
		if l.handedOver.Valid {
			faults = append(faults, lab.Fault{From: l.handedOver.Time, Until: l.replaced, What: l.relay + " lost its lease"})
		}
	}
	return faults
}

// violations returns a line for each relay that has lost too many leases.
func (lost lostLeases) violations() (lines []string) {
	losses := map[string]int{}
	for _, l := range lost {
		if l.stalled {
			continue
		}
		if losses[l.relay]++; losses[l.relay] == toleratedLosses+1 {
			lines = append(lines, fmt.Sprintf("lease not kept: %s: lost more than %d times without a stall", l.relay, toleratedLosses))
		}
	}
	return lines
}

// proveLeases waits until each running relay has kept a lease beyond its first end. Otherwise a relay that cannot do so would pass
// in a short case, or on a machine that stalls all the time.
func (s *stage) proveLeases(ctx context.Context, within time.Duration) error {
	var unproven []string
	err := until(ctx, within, func(ctx context.Context) (_ bool, err error) {
		unproven, err = postgres.Collect(ctx, s.db, func(name *string) []any { return []any{name} },
			inSchema(s.name, leaseUnprovenSQL), pq.Array(s.relayNames()))
		if err != nil || len(unproven) == 0 {
			return true, err
		}
		lost, err := s.lostLeases(ctx)
		if len(lost.violations()) > 0 { // reportLeases fails the case, so waiting would add nothing
			unproven = nil
		}
		return len(unproven) == 0, err
	})
	for _, name := range unproven {
		s.unkept = append(s.unkept, fmt.Sprintf("lease not kept: %s: it had %s to keep one for %s", name, within, lease))
	}
	return impatient(err)
}

// reportLeases adds the number of lost leases, and the relays that keep losing theirs.
func (s *stage) reportLeases(ctx context.Context, result *Result) error {
	if s.stopPulse == nil { // The case has ended before it had tables.
		return nil
	}
	lost, err := s.lostLeases(ctx)
	result.LostLeases = len(lost)
	result.add(append(lost.violations(), s.unkept...)...)
	return err
}

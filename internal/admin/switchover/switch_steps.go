package switchover

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/name.sql
	nameSQL string
	//go:embed sql/publication.sql
	publicationSQL string
	//go:embed sql/evict.sql
	evictSQL string
	//go:embed sql/free_shards.sql
	freeShardsSQL string
	//go:embed sql/hand_over.sql
	handOverSQL string
	//go:embed sql/record.sql
	recordSQL string
)

const (
	// lockCarrierSQL locks the carrier's row, and makes it if the table was emptied.
	lockCarrierSQL = `insert into {{schema}}.outbox_carrier default values on conflict (one) do update set one = true`
	// lockWritersSQL waits for every transaction that has written an event, and makes later ones wait. Readers continue.
	lockWritersSQL = `lock table {{schema}}.outbox in share row exclusive mode`
	// publishSQL adds the outbox to the recorded publication, or takes it out.
	publishSQL = `select {{schema}}.publish_outbox($1::boolean)`
	// slotCreateSQL makes the slot. It waits for all transactions of the cluster that have written something.
	slotCreateSQL = `select from pg_create_logical_replication_slot($1::text, 'pgoutput')`
	// slotCreateFailoverSQL creates a failover slot, on PostgreSQL 17 and newer. Only a failover slot obeys synchronized_standby_slots,
	// and is copied to standbys.
	slotCreateFailoverSQL = `select from pg_create_logical_replication_slot($1::text, 'pgoutput', failover => true)`
	// slotDropSQL drops a slot of this database, if it exists. It fails while a connector reads the slot.
	slotDropSQL    = `select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1::text and database = current_database()`
	slotDroppedSQL = `insert into {{schema}}.audit (actor, action, subject, reason) values ($2::text, 'carrier.drop_slot', $1::text, $3::text)`
	// refuseSchedulesSQL makes the outbox refuse a deliver_at in the future.
	refuseSchedulesSQL = `alter table {{schema}}.outbox enable trigger obey_carrier`
	allowSchedulesSQL  = `alter table {{schema}}.outbox disable trigger obey_carrier`
)

const (
	// lockWait limits each wait for a lock, because writers queue behind it. It is just above the default deadlock_timeout,
	// after which an autovacuum gives way.
	lockWait = 1100 * time.Millisecond
	// retryPause lets writers work between two tries.
	retryPause = time.Second
)

var errConnectorBehind = errors.New("the connector still reads changes from before this switch. Check its heartbeat, or stop it")

// preparePublication leaves a publication without the outbox. It must be older than the slot, or the slot could not be read.
func (s *switching) preparePublication(ctx context.Context, tx *sql.Tx) error {
	f, err := s.lock(ctx, tx)
	if err != nil || f.Carries() {
		return err
	}
	if err := s.refuse(factObstacles(f)); err != nil {
		return err
	}
	return s.execute(ctx, tx,
		stmt(nameSQL, f.Publication, f.Slot, f.Published || !f.PublicationExists), stmt(publicationSQL), stmt(publishSQL, false))
}

// prepareSlot leaves a slot that has no event. An event from an earlier period may have been discarded since. It reports
// whether the slot is another one than before.
func (s *switching) prepareSlot(ctx context.Context, create string) (missing bool, err error) {
	err = s.inTransaction(ctx, func(ctx context.Context, tx *sql.Tx) error {
		f, err := s.lock(ctx, tx)
		switch {
		case err != nil, f.Carries(), f.SlotWorks() && !f.SlotBehind:
			return err
		case f.SlotState == replication.SlotActive:
			return errConnectorBehind
		}
		missing = true
		return s.execute(ctx, tx, stmt(slotDropSQL, f.Slot))
	})
	if err != nil || !missing {
		return false, err
	}
	return true, s.createSlot(ctx, create)
}

func (s *switching) createSlot(ctx context.Context, create string) error {
	bounded, cancel := context.WithTimeout(ctx, max(time.Until(s.deadline), lockWait))
	defer cancel()
	_, err := postgres.Exec(bounded, s.db, create, s.result.Slot)
	switch {
	case postgres.State(err) == postgres.DuplicateObject: // a running connector was faster
		return nil
	case err != nil && bounded.Err() != nil && ctx.Err() == nil:
		return s.refuse(obstacles{fmt.Sprintf("an open transaction kept the slot from being made for %s. Find it with: millrace doctor", s.Timeout)})
	}
	return err
}

// open gives the outbox to Debezium. Its first records are the events that relays have not settled, so a key's events stay in order
// even if a relay is still sending some of them.
func (s *switching) open(ctx context.Context, tx *sql.Tx) error {
	f, err := s.lockAll(ctx, tx)
	if err != nil || f.Carries() {
		return err
	}
	if err := s.execute(ctx, tx, stmt(evictSQL), stmt(freeShardsSQL)); err != nil {
		return err
	}
	w, err := s.waiting(ctx, tx) // again, now that nobody can park, pause or discard
	if err != nil {
		return err
	}
	found := w.obstacles()
	found.add(f.Slot != f.RecordedSlot || !f.SlotWorks(), "slot %s was dropped meanwhile. Repeat the switch", f.Slot)
	if err := s.refuse(found); err != nil {
		return err
	}
	return s.execute(ctx, tx,
		stmt(publishSQL, true), stmt(carriers.UnsettledSQL+handOverSQL), stmt(refuseSchedulesSQL), s.record(f))
}

// close gives the outbox to the relays. They send every event without a receipt in order, so it does not matter how far the
// connector has come, or whether it ever sends the rest.
func (s *switching) close(ctx context.Context, tx *sql.Tx) error {
	f, err := s.lockAll(ctx, tx)
	if err != nil {
		return err
	}
	return s.execute(ctx, tx, stmt(evictSQL), stmt(freeShardsSQL), stmt(publishSQL, false), stmt(allowSchedulesSQL), s.record(f))
}

func (s *switching) record(f replication.Facts) statement {
	return stmt(recordSQL, s.To, f.Carrier, s.by.Actor, s.by.Reason, s.result.Unsent)
}

func (s *switching) dropSlot(ctx context.Context, tx *sql.Tx) error {
	f, err := s.lock(ctx, tx)
	if err != nil || !f.SlotLeft() {
		return err
	}
	return s.execute(ctx, tx, stmt(slotDropSQL, f.Slot), stmt(slotDroppedSQL, f.Slot, s.by.Actor, s.by.Reason))
}

// lockAll is lock, after it has locked out the writers. So each transaction has its events on one side of the switch.
func (s *switching) lockAll(ctx context.Context, tx *sql.Tx) (replication.Facts, error) {
	if err := s.execute(ctx, tx, stmt(lockWritersSQL)); err != nil {
		return replication.Facts{}, err
	}
	return s.lock(ctx, tx)
}

// lock keeps other switches out until the transaction ends, and returns the facts.
func (s *switching) lock(ctx context.Context, tx *sql.Tx) (replication.Facts, error) {
	if err := s.execute(ctx, tx, stmt(lockCarrierSQL)); err != nil {
		return replication.Facts{}, err
	}
	return s.facts(ctx, tx)
}

package switchover

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/kafka"
)

// ErrObstacles means that Switch has left the carrier as it was. Switched.Obstacles and the error's text say why.
var ErrObstacles = kind.Conflict.New("the carrier cannot be switched")

// SwitchConfig describes a switch.
type SwitchConfig struct {
	// To is the carrier that you want: Debezium or Relay. It is required.
	To string
	// Schema holds the outbox. The default is outbox.DefaultSchema.
	Schema string

	// Publication and Slot are the connector's publication.name and slot.name, for a switch to Debezium. The default is the recorded
	// name, or else the schema's name with "_outbox". A slot's name must be unique among all databases of the server.
	Publication string
	Slot        string

	// Kafka is required for a switch to Debezium, which reads the newest records of each topic to see how their keys were placed.
	// It also reads the topics' size limits.
	Kafka kafka.Connection
	// Partitioner is that of your relays. Only kafka.PartitionerJava keeps keys on their partitions. The default is the one that a
	// relay has stored in the outbox, or else Java's. A switch stores Java's.
	Partitioner kafka.Partitioner

	// Timeout limits the waits for open transactions, and for a connector that still reads an earlier period. The default is 1 min.
	Timeout time.Duration
	// DryRun only looks for obstacles.
	DryRun bool
}

func (c *SwitchConfig) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.Timeout = cmp.Or(c.Timeout, time.Minute)
}

// Validate returns an error that names every invalid field.
func (c SwitchConfig) Validate() error {
	c.setDefaults()
	errs := []error{postgres.ValidateSchema(c.Schema)}
	switch c.To {
	case replication.Debezium:
		if err := c.Kafka.Validate(); err != nil {
			errs = append(errs, fmt.Errorf("Kafka: %w", err))
		}
	case replication.Relay:
		if c.Publication != "" || c.Slot != "" {
			errs = append(errs, errors.New("Publication and Slot are for a switch to debezium: the switch back uses the recorded names"))
		}
	default:
		errs = append(errs, fmt.Errorf("To %q is neither %q nor %q", c.To, replication.Debezium, replication.Relay))
	}
	if c.Publication != "" && !postgres.Name.MatchString(c.Publication) {
		errs = append(errs, fmt.Errorf("Publication %q does not match %s", c.Publication, postgres.Name))
	}
	if c.Slot != "" && !postgres.Name.MatchString(c.Slot) {
		errs = append(errs, fmt.Errorf("Slot %q does not match %s", c.Slot, postgres.Name))
	}
	if c.Timeout < 0 {
		errs = append(errs, fmt.Errorf("Timeout %s is negative", c.Timeout))
	}
	return errors.Join(errs...)
}

// Switched is what Switch did, or would do.
type Switched struct {
	From        string `json:"from"`
	To          string `json:"to"`
	Changed     bool   `json:"changed"` // false if there was nothing to do, or an obstacle
	DryRun      bool   `json:"dry_run"`
	Publication string `json:"publication"`
	Slot        string `json:"slot"`
	// Unsent counts the events without a receipt. The next carrier sends them first, even those that are on their way.
	Unsent int64 `json:"unsent"`
	// Obstacles says why the carrier stays. Remains says what you still have to do after the switch.
	Obstacles []string `json:"obstacles"`
	Remains   []string `json:"remains"`
}

// Switch changes the carrier in one transaction, with an audit entry. No event is lost, and no discarded event is sent. Events that
// are on their way arrive twice, and a consumer that drops duplicates sees each key in order. Neither a relay nor the connector has
// to run, or to stop. Writers wait for the open transactions that have written an event, about 1 s at most in each try, and then
// while the unsent events are handed over.
//
// A switch to Debezium makes the publication and the slot. It returns ErrObstacles while there is work that only a relay can finish,
// such as scheduled or parked events. Under Debezium, it makes a lost slot or publication again and hands the missed events over.
// From PostgreSQL 17, the slot is a failover slot. Follow Switched.Remains: a connector that has run before must forget its offsets.
//
// A switch to Relay drops the slot unless a connector reads it. In that case, stop the connector and call Switch again.
//
// The role must own the outbox, have the attribute REPLICATION, and have CREATE on the database. You can repeat the call after any
// error. An interrupted switch to Debezium may leave its slot. carrier.ReadStatus reports that slot, and a switch in either direction
// takes care of it.
func Switch(ctx context.Context, db *sql.DB, config SwitchConfig, by inbox.By) (Switched, error) {
	config.setDefaults()
	s := &switching{SwitchConfig: config, steps: steps{db: db, by: by, schema: config.Schema, timeout: config.Timeout, refusal: ErrObstacles}}
	if err := errors.Join(config.Validate(), s.validate(config.DryRun)); err != nil {
		return Switched{}, fmt.Errorf("carrier: switch: %w", err)
	}
	s.result = Switched{To: config.To, DryRun: config.DryRun, Remains: []string{}}
	err := s.run(ctx)
	s.result.Obstacles = append([]string{}, s.found...)
	if err != nil {
		return s.result, fmt.Errorf("carrier: switch to %s: %w", config.To, err)
	}
	return s.result, nil
}

// switching is the state of one call of Switch.
type switching struct {
	SwitchConfig
	steps
	result Switched
}

func (s *switching) run(ctx context.Context) error {
	f, err := s.facts(ctx, s.db)
	if err != nil {
		return err
	}
	s.result.From, s.result.Publication, s.result.Slot = f.Carrier, f.Publication, f.Slot
	found, err := s.movedKeys(ctx, f.Carrier)
	if err != nil {
		return err
	}
	w, err := s.waiting(ctx, s.db)
	if err != nil {
		return err
	}
	s.deadline = time.Now().Add(s.Timeout)
	if s.To == replication.Debezium {
		return s.toDebezium(ctx, f, slices.Concat(found, factObstacles(f), w.obstacles()))
	}
	return s.toRelay(ctx, f, found)
}

func (s *switching) toDebezium(ctx context.Context, f replication.Facts, found obstacles) error {
	if err := s.refuse(found); err != nil {
		return err
	}
	advice, err := s.sizeAdvice(ctx)
	if err != nil {
		return err
	}
	var newSlot bool
	if !f.Carries() && !s.DryRun {
		if newSlot, err = s.handOver(ctx, f); err != nil {
			return err
		}
	}
	s.result.Changed = !f.Carries()
	s.result.Remains = append(s.result.Remains, advice...)
	if newSlot || f.SlotState != replication.SlotActive { // also if nothing has changed: a restored disk has its slot
		s.adviseStart()
	}
	return nil
}

// handOver makes what Debezium lacks, and gives it the unsent events.
func (s *switching) handOver(ctx context.Context, f replication.Facts) (newSlot bool, err error) {
	if err := s.inTransaction(ctx, s.preparePublication); err != nil {
		return false, fmt.Errorf("publication %s: %w", f.Publication, err)
	}
	create := slotCreateSQL
	if f.FailoverSlots {
		create = slotCreateFailoverSQL
	}
	if newSlot, err = s.prepareSlot(ctx, create); err != nil {
		return false, fmt.Errorf("slot %s: %w", f.Slot, err)
	}
	if err := s.inTransaction(ctx, s.open); err != nil {
		return false, fmt.Errorf("%w\nSlot %s holds WAL until you repeat this switch, or switch to the relay", err, f.Slot)
	}
	return newSlot, nil
}

func (s *switching) toRelay(ctx context.Context, f replication.Facts, found obstacles) error {
	if err := s.refuse(found); err != nil {
		return err
	}
	closes := f.Carrier == replication.Debezium || f.Published && f.Publication == f.RecordedPublication
	drops := f.RecordedSlotExists && f.SlotState != replication.SlotActive
	if f.RecordedSlotExists && !drops {
		s.result.Remains = append(s.result.Remains, fmt.Sprintf("stop the connector, then repeat this switch to drop slot %s", f.Slot))
	}
	if s.DryRun {
		s.result.Changed = closes || drops
		return nil
	}
	if closes {
		if err := s.inTransaction(ctx, s.close); err != nil {
			return err
		}
		s.result.Changed = true
	}
	if drops {
		if err := s.inTransaction(ctx, s.dropSlot); err != nil {
			return fmt.Errorf("relays are the carrier, but slot %s is left: %w", f.Slot, err)
		}
		s.result.Changed = true
	}
	return nil
}

func (s *switching) facts(ctx context.Context, db postgres.Querier) (replication.Facts, error) {
	return replication.ReadFacts(ctx, db, s.Schema, s.Publication, s.Slot)
}

// waiting also notes the number of unsent events in the result.
func (s *switching) waiting(ctx context.Context, db postgres.Querier) (w waiting, err error) {
	w, err = s.readWaiting(ctx, db)
	s.result.Unsent = w.Unsent
	return w, err
}

package switchover

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/database/destination"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/kafka"
)

//go:embed sql/waiting.sql
var waitingSQL string

const topicsSQL = `select topic, {{partitions}} from {{schema}}.outbox_topic order by topic`

// maxHandOver is the most events that are handed to Debezium while a relay could send them. Writers wait meanwhile.
const maxHandOver = 50_000

// waiting is the row of waiting.sql.
type waiting struct {
	Unsent, Scheduled, Parked, Pauses, Held, Discards, Relays int64
}

// obstacles collects the reasons against a switch, each with its remedy.
type obstacles []string

func (o *obstacles) add(found bool, format string, args ...any) {
	if found {
		*o = append(*o, fmt.Sprintf(format, args...))
	}
}

// obstacles lists the waiting work that only a relay can finish.
func (w waiting) obstacles() (o obstacles) {
	o.add(w.Scheduled > 0, "scheduled events: %d. Wait until they are sent, or discard them and set timers", w.Scheduled)
	o.add(w.Parked > 0, "parked events: %d. Retry or discard them; see: millrace outbox list", w.Parked)
	o.add(w.Pauses > 0, "pauses: %d. End them with: millrace outbox resume", w.Pauses)
	o.add(w.Held > 0, "topics that are held or catch up: %d. Let a relay finish them; see: millrace outbox stats", w.Held)
	o.add(w.Discards > 0, "requests to discard: %d. Let a relay carry them out", w.Discards)
	o.add(w.Relays > 0 && w.Unsent > maxHandOver,
		"unsent events: %d. Wait until the relays leave at most %d, or stop them and let writers wait longer", w.Unsent, maxHandOver)
	return o
}

// obstacles lists what keeps Debezium from using this server, publication and slot.
func factObstacles(f replication.Facts) (o obstacles) {
	o.add(f.Broker == BrokerPostgres, "PostgreSQL is the broker, and Debezium sends only to Kafka. First run: millrace broker switch kafka")
	o.add(f.WALLevel != "logical", "%s", f.NeedsLogical())
	o.add(f.Carrier == replication.Debezium && (f.Publication != f.RecordedPublication || f.Slot != f.RecordedSlot),
		"Debezium uses publication %s and slot %s. To change them, switch to the relay first", f.RecordedPublication, f.RecordedSlot)
	o.add(f.Carrier == replication.Relay && f.RecordedSlotExists && f.Slot != f.RecordedSlot,
		"slot %s is left from an earlier switch. Drop it with: millrace carrier switch relay", f.RecordedSlot)
	o.add(f.Covered, "publication %s has all tables or a whole schema, so the outbox cannot leave it. Choose another name", f.Publication)
	o.add(f.PublicationExists && !f.InsertsOnly, "%s", f.NeedsInsertsOnly())
	o.add(f.SlotForeign, "slot %s belongs to another database or plugin. Choose another name", f.Slot)
	// The switch drops a slot that has older changes. A slot that it did not make may be all that a stopped connector has left.
	stopped := f.SlotState == replication.SlotIdle || f.SlotState == replication.SlotLost
	o.add(stopped && !f.SlotForeign && f.Slot != f.RecordedSlot && (f.Published || !f.PublicationExists),
		"slot %s exists and may have older changes. Choose another name. Or, if no connector needs those changes, run: select pg_drop_replication_slot('%[1]s')", f.Slot)
	return o
}

// movedKeys lists why keys would land on other partitions after the switch. Debezium's producer hashes keys as Java's does.
func (s *switching) movedKeys(ctx context.Context, from string) (o obstacles, err error) {
	if from == s.To {
		return nil, nil
	}
	stored, err := destination.Read(ctx, s.db, s.schema)
	if err != nil {
		return nil, err
	}
	if stored.Assumed { // the records below show what an earlier release has used
		stored.Partitioner = string(kafka.PartitionerJava)
	}
	rule := cmp.Or(s.Partitioner, kafka.Partitioner(stored.Partitioner))
	o.add(rule != kafka.PartitionerJava, "relays place keys by the rule %q and Debezium by %q, so keys would move to other partitions. "+
		"To accept that, let the consumers finish, and set kafka.partitioner to %[2]q here and for every relay", rule, kafka.PartitionerJava)
	if s.To == replication.Relay { // a relay checks the number of partitions itself, and must not depend on Kafka to take over
		return o, nil
	}
	type confirmed struct {
		topic      string
		partitions int32
	}
	topics, err := postgres.Collect(ctx, s.db, func(c *confirmed) []any { return []any{&c.topic, &c.partitions} }, s.query(topicsSQL))
	if err != nil {
		return nil, err
	}
	for _, c := range topics {
		own := kafka.Partitioner(cmp.Or(stored.Exceptions[c.topic], string(kafka.PartitionerJava)))
		o.add(own != kafka.PartitionerJava, "topic %s keeps the rule %q, so Debezium would move its keys to other partitions. "+
			"To accept that, end the exception: see docs/guides/move-from-kafka.md", c.topic, own)
		format, err := kafka.InspectTopic(ctx, s.Kafka, c.topic, nil)
		if errors.Is(err, kafka.ErrUnknownTopic) {
			continue
		}
		if err != nil {
			return nil, err
		}
		o.add(format.Partitions != c.partitions, "topic %s has %d partitions, but its keys were placed on %d. See: millrace outbox confirm --help",
			c.topic, format.Partitions, c.partitions)
		o.add(own == kafka.PartitionerJava && slices.Contains(format.Partitioners, kafka.PartitionerSarama) && !slices.Contains(format.Partitioners, own),
			"the keys of topic %s were placed by the rule %q, so Debezium would move them to other partitions", c.topic, kafka.PartitionerSarama)
	}
	return o, nil
}

package doctor

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/carrier"
	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/carrier_slot.sql
var carrierSlotSQL string

const confirmedPartitionsSQL = `select topic, {{partitions}} from {{schema}}.outbox_topic order by topic`

// debezium has checks only while Debezium is the carrier, or has left something behind.
var debezium = subject{
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		s, err := carrier.ReadStatus(ctx, e.DB, e.config.Schema)
		switch state := postgres.State(err); {
		case state == postgres.UndefinedTable, state == postgres.UndefinedSchema: // schema.version reports it
			return nil, nil
		case err != nil:
			return []Check{skipped("carrier.publication", "%s", e.reason(ctx, err))}, nil
		}
		var found []Check
		if e.debezium = s.Carrier == carriers.Debezium; e.debezium {
			found = []Check{
				ok("carrier.wal_level", "logical"),
				ok("carrier.publication", "%s has the outbox's inserts", s.Publication),
				ok("carrier.slot", "a connector reads %s, and is %d bytes behind", s.Slot, s.SlotLagBytes),
				ok("carrier.receipts", "%s reads them from the topics", cmp.Or(s.ReceiptsBy, "nobody")),
				ok("carrier.events", "none is lost"),
			}
		}
		for _, p := range s.Problems {
			check := failed("carrier."+p.Part, "%s", p.Detail)
			if !e.debezium && p.Part == "slot" {
				check.Status = Warning
			}
			if n := slices.IndexFunc(found, func(c Check) bool { return c.Name == check.Name && c.Status == OK }); n >= 0 {
				found[n] = check
			} else {
				found = append(found, check)
			}
		}
		if e.debezium {
			found = append(found, e.carrierFailover(ctx, s.Slot))
		}
		return found, nil
	},
}

// carrierFailover checks that Debezium sends only what the standbys have. A relay sees an event after its COMMIT has returned, but
// logical decoding sees it as soon as the primary has written it.
func (e *examination) carrierFailover(ctx context.Context, slot string) Check {
	const name = "carrier.failover"
	const risk = "Debezium sends events before a standby has them, so after a failover Kafka can have events that the database lacks"
	var connected int
	var awaited, possible, failoverSlot bool
	var standbySlots string
	err := e.DB.QueryRowContext(ctx, e.sql(standbySQL)).Scan(&awaited, new(string))
	if err == nil {
		err = e.DB.QueryRowContext(ctx, failoverSQL).Scan(&connected)
	}
	if err == nil {
		err = e.DB.QueryRowContext(ctx, carrierSlotSQL, slot).Scan(&possible, &failoverSlot, &standbySlots)
	}
	switch {
	case err != nil:
		return skipped(name, "%s", e.reason(ctx, err))
	case connected == 0 && !awaited && standbySlots == "":
		return ok(name, "no standby is connected")
	case !possible:
		return warning(name, "%s: use the relay, or PostgreSQL 17 with synchronized_standby_slots", risk)
	case !failoverSlot:
		return warning(name, "%s: %s is no failover slot, and ignores synchronized_standby_slots. Stop the connector, switch to the relay, and switch back", risk, slot)
	case standbySlots == "":
		return warning(name, "%s: name the standbys' slots in synchronized_standby_slots", risk)
	}
	return ok(name, "Debezium waits for the standbys of the slots %s", standbySlots)
}

// movedKeys has its check only under Debezium, which keeps sending where a relay would hold the topic.
var movedKeys = subject{
	needs: postgresService,
	look: func(ctx context.Context, e *examination) ([]Check, error) {
		const name = "carrier.partitions"
		if !e.debezium {
			return nil, nil
		}
		if e.admin == nil {
			return []Check{skipped(name, "%s", e.whyNoKafka())}, nil
		}
		changed, err := e.changedPartitions(ctx)
		switch {
		case err != nil:
			return []Check{skipped(name, "%s", e.reason(ctx, err))}, nil
		case len(changed) > 0:
			return []Check{warning(name, "%s: Debezium sends keys to other partitions, so their events may have been handled out of order. "+
				"Check the consumers, then see \"millrace outbox confirm --help\"", strings.Join(changed, "; "))}, nil
		}
		return []Check{ok(name, "no topic's number of partitions has changed")}, nil
	},
}

// changedPartitions describes each topic whose number of partitions is not the confirmed one. It leaves out missing topics.
func (e *examination) changedPartitions(ctx context.Context) (changed []string, err error) {
	var names []string
	confirmed := map[string]int{}
	err = postgres.Each(ctx, e.DB, e.sql(confirmedPartitionsSQL), nil, func(scan postgres.Scan) error {
		var topic string
		var partitions int
		err := scan(&topic, &partitions)
		names, confirmed[topic] = append(names, topic), partitions
		return err
	})
	if err != nil || len(names) == 0 {
		return nil, err
	}
	listed, err := e.admin.ListTopics(ctx, names...)
	for _, topic := range names {
		if now := len(listed[topic].Partitions); now > 0 && now != confirmed[topic] {
			changed = append(changed, fmt.Sprintf("topic %s has %d partitions, but %d were confirmed", topic, now, confirmed[topic]))
		}
	}
	return changed, err
}

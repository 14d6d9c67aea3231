package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/carrier"
	"github.com/millrace-go/millrace/internal/carriers/replication"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

const confirmedPartitionsSQL = `select topic, {{partitions}} from {{schema}}.outbox_topic order by topic`

// carrier has results only while Debezium is the carrier, or has left something behind.
func (e *examination) carrier(ctx context.Context) (found []Result) {
	s, err := carrier.ReadStatus(ctx, e.DB, e.config.Schema)
	switch state := postgres.State(err); {
	case state == postgres.UndefinedTable, state == postgres.UndefinedSchema: // schema.version reports it
		return nil
	case err != nil:
		return []Result{e.skip(ctx, err).as("carrier.publication")}
	}
	if e.debezium = s.Carrier == replication.Debezium; e.debezium {
		found = []Result{
			ok("logical").as("carrier.wal_level"),
			ok("%s has the outbox's inserts", s.Publication).as("carrier.publication"),
			ok("a connector reads %s, and is %d bytes behind", s.Slot, s.SlotLagBytes).as("carrier.slot"),
			ok("%s reads them from the topics", cmp.Or(s.ReceiptsBy, "nobody")).as("carrier.receipts"),
			ok("none is lost").as("carrier.events"),
		}
	}
	for _, p := range s.Problems {
		problem := Result{"carrier." + p.Part, Failed, p.Detail}
		if !e.debezium && p.Part == "slot" {
			problem.Status = Warning
		}
		if n := slices.IndexFunc(found, func(r Result) bool { return r.Name == problem.Name && r.Status == OK }); n >= 0 {
			found[n] = problem
		} else {
			found = append(found, problem)
		}
	}
	if e.debezium {
		found = append(found, e.carrierFailover(ctx, s.Slot).as("carrier.failover"))
	}
	return found
}

// carrierFailover checks that Debezium sends only what the standbys have. A relay sees an event after its COMMIT has returned, but
// logical decoding sees it as soon as the primary has written it.
func (e *examination) carrierFailover(ctx context.Context, slot string) Result {
	const risk = "Debezium sends events before a standby has them, so after a failover Kafka can have events that the database lacks"
	var connected int
	var awaited, possible, failoverSlot bool
	var standbySlots string
	e.row(ctx, standbySQL)(&awaited, new(string))
	e.row(ctx, e.file("failover"))(&connected)
	e.row(ctx, e.file("carrier_slot"), slot)(&possible, &failoverSlot, &standbySlots)
	switch {
	case e.err != nil:
		return e.skip(ctx, e.err)
	case connected == 0 && !awaited && standbySlots == "":
		return ok("no standby is connected")
	case !possible:
		return warning("%s: use the relay, or PostgreSQL 17 with synchronized_standby_slots", risk)
	case !failoverSlot:
		return warning("%s: %s is no failover slot, and ignores synchronized_standby_slots. Stop the connector, switch to the relay, and switch back", risk, slot)
	case standbySlots == "":
		return warning("%s: name the standbys' slots in synchronized_standby_slots", risk)
	}
	return ok("Debezium waits for the standbys of the slots %s", standbySlots)
}

// movedKeys has its check only under Debezium, which keeps sending where a relay would hold the topic.
func (e *examination) movedKeys(ctx context.Context) []Result {
	if !e.debezium {
		return nil
	}
	return e.run(ctx, check{name: "carrier.partitions", needs: cluster, examine: (*examination).changedPartitions})
}

// changedPartitions warns of each topic whose number of partitions is not the confirmed one. It leaves out missing topics.
func (e *examination) changedPartitions(ctx context.Context) Result {
	type topic struct {
		name       string
		partitions int
	}
	confirmed := e.rows(ctx, func(t *topic) []any { return []any{&t.name, &t.partitions} }, confirmedPartitionsSQL)
	var names, changed []string
	for _, t := range confirmed {
		names = append(names, t.name)
	}
	var listed kadm.TopicDetails
	if names != nil { // without names, Kafka's client would list all topics
		listed = e.take(e.admin.ListTopics(ctx, names...))
	}
	for _, t := range confirmed {
		if now := len(listed[t.name].Partitions); now > 0 && now != t.partitions {
			changed = append(changed, fmt.Sprintf("topic %s has %d partitions, but %d were confirmed", t.name, now, t.partitions))
		}
	}
	if changed != nil {
		return warning("%s: Debezium sends keys to other partitions, so their events may have been handled out of order. "+
			"Check the consumers, then see \"millrace outbox confirm --help\"", strings.Join(changed, "; "))
	}
	return ok("no topic's number of partitions has changed")
}

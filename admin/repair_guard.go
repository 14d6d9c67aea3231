package admin

import (
	"context"
	_ "embed"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/admin/internal/refill"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
)

//go:embed sql/repair_sent.sql
var repairSentSQL string

// repairConsumersSQL leaves out forgotten consumers. A consumer of this database has no witness.
const repairConsumersSQL = `select consumer, coalesce(witness, '') from {{schema}}.inbox_consumer where topic = $1::text and awaited`

// repairTopicsSQL continues repair_pick.sql.
const repairTopicsSQL = `select distinct topic from picked where not left_out`

// partitionerChecker is a Publisher that can compare its partitioner with the records of topics.
type partitionerChecker interface {
	CheckPartitioner(ctx context.Context, topics ...string) (warnings []string, err error)
}

// checkPartitioner refuses a repair that would put keys on other partitions than the relay does.
func (c *Client) checkPartitioner(ctx context.Context, publisher ledger.Publisher, request RepairRequest, risky risk) error {
	checker, ok := publisher.(partitionerChecker)
	if !ok {
		return nil
	}
	topics, err := postgres.Collect(ctx, c.db, func(topic *string) []any { return []any{topic} },
		c.query(repairPickSQL+repairTopicsSQL), request.arguments(risky.ids)...)
	if err != nil {
		return err
	}
	warnings, err := checker.CheckPartitioner(ctx, topics...)
	for _, warning := range warnings {
		c.logger.Error("The repair may put keys on other partitions", errors.New(warning), nil)
	}
	return err
}

// risk says which events of a repair could take effect twice.
type risk struct {
	ids    []string      // sorted
	window refill.Window // of this database, when the events were judged
}

// assess judges the events of a repair. Naming events overrides the guard.
func (c *Client) assess(ctx context.Context, request RepairRequest) (r risk, err error) {
	if request.EventIDs != nil {
		return r, nil
	}
	if r.window, err = (refill.Inbox{DB: c.db, Schema: c.config.Schema}).Window(ctx); err != nil {
		return r, err
	}
	r.ids, err = c.atRisk(ctx, request, r.window.Edge())
	return r, err
}

// agedOut reports whether an event has come to be at risk since the repair began. A repair can take longer than the window's margin,
// so it judges its events again whenever the edge has moved.
func (r *repairRun) agedOut(ctx context.Context, eventID string, now time.Time) (is bool, err error) {
	if later := (refill.Window{Now: now, Length: r.risk.window.Length}); later.Edge().After(r.risk.window.Edge()) {
		r.risk, err = r.assess(ctx, r.request)
	}
	_, is = slices.BinarySearch(r.risk.ids, eventID)
	return is, err
}

// atRisk returns the ids of the events that could take effect twice. A repair reaches every consumer of a topic, so it asks the inbox
// of each. It also reaches services that nobody has named, so every event from before the edge is at risk.
func (c *Client) atRisk(ctx context.Context, request RepairRequest, edge time.Time) (ids []string, err error) {
	byTopic := map[string][]refill.Event{}
	err = postgres.Each(ctx, c.db, c.query(repairPickSQL+repairSentSQL), append(request.arguments(nil), edge), func(scan postgres.Scan) error {
		var topic string
		var e refill.Event
		var old bool
		err := scan(&topic, &e.ID, &e.Partition, &e.Offset, &e.SentAt, &e.Restored, &old)
		if old {
			ids = append(ids, e.ID)
		} else {
			byTopic[topic] = append(byTopic[topic], e)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for topic, events := range byTopic {
		readers, err := postgres.Collect(ctx, c.db, func(t *topicReader) []any { return []any{&t.Consumer, &t.Witness} }, c.query(repairConsumersSQL), topic)
		if err != nil {
			return nil, err
		}
		for _, reader := range readers {
			reader.Topic = topic
			found, err := c.atRiskFor(ctx, reader, events)
			if err != nil {
				return nil, err
			}
			ids = append(ids, found...)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// atRiskFor asks one consumer's inbox. For an outside reader that cannot be asked, it judges by this database's retention.
func (c *Client) atRiskFor(ctx context.Context, reader topicReader, events []refill.Event) ([]string, error) {
	own := refill.Inbox{DB: c.db, Schema: c.config.Schema, Consumer: reader.Consumer, Topic: reader.Topic}
	if theirs, configured := c.inPeer(own, reconciliation.PeerOf(reader.Witness)); configured {
		theirs.Consumer = strings.TrimPrefix(reader.Consumer, reconciliation.PeerOf(reader.Witness)+"/")
		ids, err := c.atRiskIn(ctx, theirs, events)
		if err == nil || ctx.Err() != nil {
			return ids, err
		}
		c.logger.Error("Cannot ask a peer which inbox rows it has deleted; events from before its dedup window can take effect twice there",
			errors.New(postgres.DescribePeer(err)), watermill.LogFields{"consumer": reader.Consumer, "topic": reader.Topic})
	}
	return c.atRiskIn(ctx, own, events)
}

func (c *Client) atRiskIn(ctx context.Context, inbox refill.Inbox, events []refill.Event) (ids []string, err error) {
	for some := range slices.Chunk(events, c.config.Ledger.PageSize) {
		err := c.askInbox(ctx, inbox, func(ctx context.Context) error {
			// In this order, a row that is deleted meanwhile is in one of the answers.
			expiring, err := inbox.Expiring(ctx, some)
			if err != nil {
				return err
			}
			found, err := inbox.AtRisk(ctx, some)
			ids = append(append(ids, expiring...), refill.IDs(found)...)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// askInbox runs statements in the database of an inbox. A peer has PeerTimeout to answer.
func (c *Client) askInbox(ctx context.Context, inbox refill.Inbox, question func(context.Context) error) error {
	if !inbox.Peer {
		return question(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, c.config.Ledger.PeerTimeout)
	defer cancel()
	return question(ctx)
}

// topicReader is a consumer of a topic. Witness is empty for a consumer of this database.
type topicReader struct{ Consumer, Topic, Witness string }

package admin

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/millrace-go/millrace/admin/internal/refill"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/reconciliation/sending"
	"github.com/millrace-go/millrace/ledger"
)

// maxFirst is how many events a plan names.
const maxFirst = 100

const snapshotSQL = "select coalesce(nullif($1::text, '')::pg_snapshot, pg_current_snapshot())::text"

//go:embed sql/refill_cleaned.sql
var refillCleanedSQL string

// refillPlan is what a consumer lacks. It lists the events of the outbox, but only counts those of the archive and the topic.
type refillPlan struct {
	*Client
	request RefillRequest
	report  RefillReport
	inbox   refill.Inbox
	history refill.History
	traits  refill.Traits

	keys    []*lostKey      // in the outbox order of their first events
	erased  []refill.Event  // of the outbox
	archive *refill.Archive // nil if it has nothing for the consumer
	topic   *refill.Topic   // nil if it has nothing for the consumer
	found   map[string]bool // the ids of the skipped or handled events that have been counted
	order   refill.Order
	keyless keyless

	lacking  confirmation.Set // the events that the report counts as Found
	distinct refill.Distinct
	left     remaining
	purged   int

	firstOffsets     map[int32]int64 // by partition, the lowest offset among the events of outbox and archive
	archivedUnplaced int64           // events without an offset that only the archive has
	oldest           time.Time       // when the oldest event was sent
	cleanedUntil     *time.Time      // retention may have deleted older events
}

// lostKey is a record key and its events that the consumer does not have, or one event without a key.
type lostKey struct {
	key    *string
	events []refill.Event
}

// remaining counts the events of a topic that can still be had, as refill_scan.sql describes.
type remaining struct {
	Sent   int64 `json:"sent"`
	Placed int64 `json:"placed"`
	Kept   int64 `json:"kept"`
}

// cleanedPart is the result of refill_cleaned.sql.
type cleanedPart struct {
	Until *time.Time      `json:"until"`
	Below map[int32]int64 `json:"below"`
}

// newRefillPlan returns an empty plan, also with an error.
func (c *Client) newRefillPlan(request RefillRequest) (*refillPlan, error) {
	request.setDefaults()
	p := &refillPlan{
		Client: c, request: request, report: RefillReport{Consumer: request.Consumer, Peer: request.Peer, Topic: request.Topic, First: []string{}},
		inbox: refill.Inbox{DB: c.db, Schema: c.config.Schema, Consumer: request.Consumer, Topic: request.Topic, New: request.New},
		found: map[string]bool{}, firstOffsets: map[int32]int64{}, keyless: keyless{byShard: map[int16]int64{}},
	}
	if err := request.Validate(); err != nil || request.Peer == "" {
		return p, err
	}
	var configured bool
	if p.inbox, configured = c.inPeer(p.inbox, request.Peer); !configured {
		return p, fmt.Errorf("peer %q is not configured: %w", request.Peer, reconciliation.ErrNotFound)
	}
	return p, nil
}

// inPeer returns the inbox of the same consumer and topic in a peer.
func (c *Client) inPeer(inbox refill.Inbox, name string) (_ refill.Inbox, configured bool) {
	at := slices.IndexFunc(c.config.Ledger.Peers, func(peer ledger.Peer) bool { return peer.Name == name })
	if at >= 0 {
		inbox.DB, inbox.Schema, inbox.Peer = c.config.Ledger.Peers[at].DB, cmp.Or(c.config.Ledger.Peers[at].Schema, postgres.DefaultSchema), true
	}
	return inbox, at >= 0
}

// ask runs the first statement in the inbox's database.
func (p *refillPlan) ask(ctx context.Context, question func(context.Context) error) error {
	err := p.askInbox(ctx, p.inbox, question)
	if err != nil && p.inbox.Peer {
		return fmt.Errorf("peer %s: %w", p.request.Peer, err)
	}
	return err
}

// find fills the plan. It reads the outbox before the archive, because retention moves events in that direction.
func (p *refillPlan) find(ctx context.Context) error {
	request := &p.request
	if err := postgres.QueryRow(ctx, p.db, snapshotSQL, request.AsOf).Scan(&request.AsOf); err != nil {
		return err
	}
	p.report.AsOf = request.AsOf
	err := p.ask(ctx, func(ctx context.Context) (err error) {
		if err := p.inbox.CheckFormat(ctx); err != nil {
			return err
		}
		p.history, err = p.inbox.History(ctx)
		return err
	})
	if err != nil {
		return err
	}
	if !p.history.Known && !request.New {
		return fmt.Errorf("consumer %q of topic %q: %w", request.name(), request.Topic, reconciliation.ErrNotFound)
	}
	ids, err := p.selectRows(ctx)
	if err != nil {
		return err
	}
	if err := p.scanOutbox(ctx, ids); err != nil {
		return err
	}
	var cleaned cleanedPart
	if err := p.fromPrimary(ctx, &cleaned, refillCleanedSQL, request.Topic); err != nil {
		return err
	}
	p.cleanedUntil = cleaned.Until
	doubts, err := p.surveyArchive(ctx, cleaned)
	if err != nil {
		return err
	}
	if len(ids) > len(p.found) && len(p.config.Ledger.Connection.Brokers) > 0 {
		if err := p.surveyTopic(ctx); err != nil {
			return err
		}
	}
	p.report.Keys, p.report.Unavailable = p.distinct.Count(), int64(max(len(ids)-len(p.found), 0))
	if request.Handled && p.report.Unavailable > 0 {
		if err := p.recountUnavailable(ctx); err != nil {
			return err
		}
	}
	if err := p.countDeleted(ctx, cleaned); err != nil {
		return err
	}
	if p.report.DeletedBefore != nil {
		p.report.Unread = append(p.report.Unread, doubts...)
	}
	switch {
	case !p.history.Known && p.left.Sent == 0:
		return p.nothingSent()
	case p.purged > 0:
		return fmt.Errorf("%w: %d events", ErrPurged, p.purged)
	}
	p.lineUpKeyless()
	return p.arrange(ctx)
}

// selectRows returns the ids of the events whose rows the refill replaces.
func (p *refillPlan) selectRows(ctx context.Context) ([]string, error) {
	switch {
	case p.request.Handled:
		return p.selectHandled(ctx)
	case p.request.Skipped:
		return p.inbox.SelectSkipped(ctx, p.request.Type)
	}
	return nil, nil
}

// count adds an event that the inbox lacks to the report, and reports whether it goes into the inbox.
func (p *refillPlan) count(e refill.Event) bool {
	if p.request.replacesRows() {
		p.found[e.ID] = true
	}
	switch {
	case p.ofOtherType(e):
		p.report.LeftOut[otherType]++
		return false
	case e.Erased:
		p.report.Erased++
		return false
	case e.Waiting:
		p.report.Had++
	case e.MayHaveHad:
		p.purged++
		return false
	default:
		p.report.Found++
		p.lacking.Add(e.ID)
		if e.Record != nil && p.request.Handled { // it has no receipt
			e.SentAt = e.Record.Delivery.Timestamp.UnixMicro()
		}
		p.noteSent(e.SentAt)
		if len(p.report.First) < maxFirst {
			p.report.First = append(p.report.First, e.ID)
		}
		if e.Key == nil {
			p.keyless.lacking++
		} else if *e.Key != columns.NoKey {
			p.distinct.Add(*e.Key)
		}
	}
	p.order.Add(e)
	return true
}

func (p *refillPlan) list(byKey map[string]*lostKey, e refill.Event) {
	var k *lostKey
	if e.Key != nil {
		k = byKey[*e.Key]
	}
	if k == nil {
		k = &lostKey{key: e.Key}
		p.keys = append(p.keys, k)
		if e.Key != nil {
			byKey[*e.Key] = k
		}
	}
	// Save memory: the events of a key share one string, and shard and position identify an event.
	e.Key = k.key
	e.Type = ""
	if !e.Scheduled {
		e.ID = ""
	}
	k.events = append(k.events, e)
}

// surveyArchive counts the archived events. It returns what could explain events that are still missing.
func (p *refillPlan) surveyArchive(ctx context.Context, cleaned cleanedPart) (doubts []string, err error) {
	switch {
	case p.request.Archive == "", p.request.NotReceived:
		return nil, nil
	case p.request.New && p.history.Purges.Any():
		return []string{"the archive was not read: old inbox rows of this consumer were deleted, so its events could take effect twice"}, nil
	}
	archive := refill.OpenArchive(p.db, p.config.Schema, p.request.Archive, p.request.Topic)
	before := p.report.Found
	err = archive.Survey(ctx, func(events []refill.Event, read, total int64) error {
		for _, e := range events {
			p.left.Sent++
			if e.Partition == nil || e.Offset == nil {
				p.archivedUnplaced++
				continue
			}
			p.left.Placed++
			if *e.Offset < cleaned.Below[*e.Partition] {
				p.left.Kept++
			}
		}
		p.noteOffsets(events)
		p.keyless.note(events)
		events = p.selected(events)
		lacking, err := p.inbox.Lacking(ctx, events)
		p.report.Had += int64(len(events) - len(lacking))
		for _, e := range lacking {
			p.count(e)
			p.archive = archive
		}
		p.reportProgress(reconciliation.PassArchive, read, total)
		return err
	})
	p.report.Archived, p.report.Unread = p.report.Found-before, archive.Damaged
	return archive.Doubts, err
}

// surveyTopic counts the skipped or handled events that only Kafka has. If Kafka fails, the report says so, and the other events are refilled.
func (p *refillPlan) surveyTopic(ctx context.Context) error {
	rows, err := p.inbox.Records(ctx, p.request.AsOf)
	if rows = slices.DeleteFunc(rows, func(s refill.Row) bool { return p.found[s.ID] }); err != nil || len(rows) == 0 {
		return err
	}
	topic := &refill.Topic{Name: p.request.Topic, Connection: p.config.Ledger.Connection, Timeout: p.config.Ledger.ReadTimeout, Logger: p.logger}
	partitions, err := p.partitions(ctx, []string{topic.Name})
	if err == nil {
		topic.Want(rows, func(s refill.Row) bool {
			return slices.ContainsFunc(partitions, func(t reconciliation.Extent) bool {
				return t.Partition == s.Partition && t.Start <= s.Offset && s.Offset < t.End
			})
		})
		err = topic.Walk(ctx, func(events []refill.Event) error {
			lacking, err := p.inbox.Lacking(ctx, events)
			for _, e := range lacking {
				p.topic = topic
				if p.count(e) {
					p.report.FromTopic++
				}
			}
			return err
		})
	}
	if err != nil {
		p.report.Unread = append(p.report.Unread, "the search in the topic has failed: "+err.Error())
	}
	topic.Want(rows, func(s refill.Row) bool { return p.found[s.ID] })
	return ctx.Err()
}

// selected returns the archived events that the request selects.
func (p *refillPlan) selected(events []refill.Event) []refill.Event {
	if ranges := p.request.Ranges; len(ranges) > 0 {
		events = slices.DeleteFunc(events, func(e refill.Event) bool {
			return e.Partition == nil || e.Offset == nil || !slices.ContainsFunc(ranges, func(r ledger.OffsetRange) bool {
				return r.Partition == *e.Partition && r.From <= *e.Offset && *e.Offset <= r.To
			})
		})
	}
	return events
}

func (p *refillPlan) nothingSent() error {
	why := ""
	if p.report.Deleted > 0 {
		why = fmt.Sprintf(", because retention has deleted up to %d", p.report.Deleted)
	}
	if len(p.report.Unread) > 0 {
		why += " (" + strings.Join(p.report.Unread[:min(len(p.report.Unread), maxFirst)], "; ") + ")"
	}
	return fmt.Errorf("topic %q: the outbox has no event that was sent to it%s: %w", p.request.Topic, why, reconciliation.ErrNotFound)
}

// arrange sorts the events of each key by their places. The scan has that order only within a shard, and without scheduled events.
func (p *refillPlan) arrange(ctx context.Context) error {
	orders, err := sending.Load(ctx, p.db, p.config.Schema, map[string]string{p.request.Topic: ""})
	if err != nil {
		return err
	}
	p.order.Sending = orders[p.request.Topic]
	if p.order.Sort() {
		if err := p.placeScheduled(ctx); err != nil {
			return err
		}
	}
	for _, k := range p.keys {
		slices.SortFunc(k.events, func(a, b refill.Event) int { return cmp.Compare(p.order.Place(a), p.order.Place(b)) })
	}
	return nil
}

// placeScheduled takes another look at all events.
func (p *refillPlan) placeScheduled(ctx context.Context) error {
	if p.archive != nil {
		err := p.archive.Walk(ctx, func(events []refill.Event, _, _ int64) error {
			p.order.Pass(events)
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, k := range p.keys {
		p.order.Pass(k.events)
	}
	p.order.Settle()
	return nil
}

func (p *refillPlan) reportProgress(pass string, done, total int64) {
	p.progress(ledger.Progress{Pass: pass, Name: p.request.name(), Done: done, Total: total})
}

// eventPlace is a place in the outbox, in the order of shard and position.
type eventPlace struct {
	Shard    int16 `json:"shard"`
	Position int64 `json:"position"`
}

// beforeFirst is the place at which a scan begins.
var beforeFirst = eventPlace{Shard: -1}

package ledger

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/postgres"
)

// maxFirst is how many events a plan names.
const maxFirst = 100

var (
	//go:embed sql/refill_known.sql
	refillKnownSQL string
	//go:embed sql/refill_scan.sql
	refillScanSQL string
	//go:embed sql/refill_cleaned.sql
	refillCleanedSQL string
)

// ErrPurged means that the inbox rows of some events to refill may have been deleted, so the events could take effect twice. Set
// RefillRequest.Ranges to the more recent lost offsets, or rebuild the consumer under another name with RefillRequest.New.
var ErrPurged = errors.New("rows of the inbox from that time were deleted, so it is not known which events took effect: " +
	"name the offsets that were lost, as far as they are younger, or rebuild the consumer under a new name")

var snapshotPattern = regexp.MustCompile(`^\d{1,19}:\d{1,19}:(\d{1,19}(,\d{1,19})*)?$`)

// RefillRequest selects the events that Refill gives to a consumer.
type RefillRequest struct {
	// Consumer names the consumer whose inbox is filled. It is required.
	Consumer string
	// Topic is the topic that the events were sent to. It is required.
	Topic string
	// Ranges limits the refill to these offsets, such as those from kafka.SubscriberConfig.OnLost. The default is all events,
	// including those with an unknown offset.
	Ranges []OffsetRange
	// AsOf takes the RefillReport.AsOf of an earlier plan and excludes events sent after it. The default is the current moment.
	AsOf string
	// New allows a consumer that is not known to read the topic, such as the next generation of a projection.
	New bool
	// MaxWaiting pauses the refill while this many events wait in the inbox. The default is 10000. It can be exceeded, because
	// Refill does not pause while it adds the first event of each key, or within a key.
	MaxWaiting int
	// Hold is how long the first event of each key waits for the others to be added. The default is 1 hour, the minimum 1 second.
	// After a crash the keys stay blocked this long, unless you call Refill again.
	Hold time.Duration
	// Expect is the number of events you expect. If it differs, Refill adds none and returns inbox.ErrUnexpectedCount. Nil accepts
	// any number.
	Expect *int64
	// By is written to the audit log. Refill requires it.
	By inbox.By
}

func (r *RefillRequest) setDefaults() {
	r.MaxWaiting = cmp.Or(r.MaxWaiting, 10_000)
	r.Hold = cmp.Or(r.Hold, time.Hour)
}

// Validate returns an error that names every invalid field. It does not check By.
func (r RefillRequest) Validate() error {
	r.setDefaults()
	errs := []error{inbox.ValidateConsumer(r.Consumer), event.ValidateTopic(r.Topic)}
	for _, o := range r.Ranges {
		if o.Partition < 0 || o.From < 0 || o.To < o.From {
			errs = append(errs, fmt.Errorf("Ranges: partition %d from %d to %d is no range of offsets", o.Partition, o.From, o.To))
		}
	}
	if r.AsOf != "" && !snapshotPattern.MatchString(r.AsOf) {
		errs = append(errs, fmt.Errorf("AsOf %q is not the watermark of a plan", r.AsOf))
	}
	if r.MaxWaiting < 1 {
		errs = append(errs, errors.New("MaxWaiting is negative"))
	}
	if r.Hold < time.Second {
		errs = append(errs, errors.New("Hold is below 1 s"))
	}
	return errors.Join(errs...)
}

// RefillReport says what Refill did or, from PlanRefill, what it would do.
type RefillReport struct {
	Consumer string   `json:"consumer"`
	Topic    string   `json:"topic"`
	AsOf     string   `json:"as_of"`    // the watermark: what was sent later does not count
	Found    int64    `json:"found"`    // events that the consumer did not have
	Keys     int64    `json:"keys"`     // distinct keys of those events
	Refilled int64    `json:"refilled"` // put into its inbox
	Present  int64    `json:"present"`  // reached the inbox in the meantime
	Gone     int64    `json:"gone"`     // deleted from the outbox since
	First    []string `json:"first"`    // event_ids of the first ones, at most 100
	Erased   int64    `json:"erased"`   // left out, because their content is erased

	// DeletedBefore is set if a rebuild may be incomplete, because retention has deleted events that were written before this time.
	// Deleted is the most that are missing. It counts offsets, so it includes duplicates and the records of other producers. It is
	// 0 for a broker without offsets. Both need RefillRequest.New without Ranges.
	DeletedBefore *time.Time `json:"deleted_before,omitempty"`
	Deleted       int64      `json:"deleted"`

	RefillID string `json:"refill_id,omitempty"` // names the job; "" = a plan, or nothing to add

	erased []string
}

// OffsetRange is a part of a partition.
type OffsetRange struct {
	Partition int32 `json:"partition"`
	From      int64 `json:"from"` // the first offset
	To        int64 `json:"to"`   // the last offset
}

// PlanRefill counts the events that Refill would add and names the first 100. It locks and writes nothing. It returns ErrNotFound
// and ErrPurged as Refill does.
func (l *Ledger) PlanRefill(ctx context.Context, request RefillRequest) (RefillReport, error) {
	_, report, err := l.lost(ctx, &request)
	if err != nil {
		return report, fmt.Errorf("ledger: plan refill: %w", err)
	}
	return report, nil
}

// Refill gives a consumer the events that its topic has deleted. It finds the outbox events that were sent to the topic and have no
// inbox row. It adds them to the inbox with the key, headers and payload that kafka.Marshaler makes, and their partition and
// offset. The consumer's inbox.Subscriber delivers each once. The events of a key arrive in the order they were written, except
// that scheduled events arrive in the order they were sent.
//
// Refill first blocks every affected key, so later records from the topic wait behind the refilled events. Records handled before
// that moment have already overtaken them. For strict order, start the refill while the consumer is stopped, then start the
// consumer. The consumer must run, because Refill pauses while MaxWaiting events wait for it.
//
// To rebuild a consumer from the whole outbox, set New and choose an unused name. The consumer may also read the topic from its
// start: each event still takes effect once. RefillReport.DeletedBefore says whether the outbox still has the whole past.
//
// If ctx ends, Refill stops cleanly with the context's error, and the next call continues. Two refills of one consumer and topic
// may run at once, but one may release keys that the other blocks. Refill needs about 100 bytes of memory for each event.
//
// Refill returns ErrNotFound if the consumer is not known to read the topic. With New set, it does so only if the outbox also has
// no event sent to the topic. It can also return inbox.ErrUnexpectedCount, ErrPurged, ErrStopped and ErrCancelled.
func (l *Ledger) Refill(ctx context.Context, request RefillRequest) (RefillReport, error) {
	report, err := l.refill(ctx, request)
	if err != nil {
		err = fmt.Errorf("ledger: refill: %w", err)
	}
	return report, err
}

func (l *Ledger) refill(ctx context.Context, request RefillRequest) (RefillReport, error) {
	if err := request.By.Validate(); err != nil {
		return RefillReport{}, err
	}
	keys, report, err := l.lost(ctx, &request)
	if err != nil {
		return report, err
	}
	if request.Expect != nil && *request.Expect != report.Found {
		return report, fmt.Errorf("%w: %d would be refilled, not %d", inbox.ErrUnexpectedCount, report.Found, *request.Expect)
	}
	if err := l.skipErased(ctx, report); err != nil {
		return report, err
	}
	run, err := l.newRefillRun(request, &report)
	if err != nil {
		return report, err
	}
	if err := run.begin(ctx); err != nil {
		return report, err
	}
	if report.Found == 0 {
		return report, run.releaseAll(ctx)
	}
	err = run.drive(ctx, keys)
	return report, err
}

// lost finds the events that the consumer lacks, grouped by key. The keys are in the outbox order of their first events.
func (l *Ledger) lost(ctx context.Context, request *RefillRequest) (keys []*lostKey, report RefillReport, err error) {
	request.setDefaults()
	report = RefillReport{Consumer: request.Consumer, Topic: request.Topic, First: []string{}}
	if err := request.Validate(); err != nil {
		return nil, report, err
	}
	var known bool
	purged, left := 0, remaining{}
	if err := postgres.QueryRow(ctx, l.db, l.query(refillKnownSQL), request.Consumer, request.Topic, request.AsOf).Scan(&report.AsOf, &known); err != nil {
		return nil, report, err
	}
	if !known && !request.New {
		return nil, report, fmt.Errorf("consumer %q of topic %q: %w", request.Consumer, request.Topic, ErrNotFound)
	}
	var partitions, from, to any
	if len(request.Ranges) > 0 {
		var p, f, t []int64
		for _, r := range request.Ranges {
			p, f, t = append(p, int64(r.Partition)), append(f, r.From), append(t, r.To)
		}
		partitions, from, to = pq.Array(p), pq.Array(f), pq.Array(t)
	}
	type orderKey struct {
		shard int16
		key   string
	}
	byKey := map[orderKey]*lostKey{}
	for at, more := start, true; more; {
		var page struct {
			Rows int `json:"rows"`
			remaining
			eventPlace
			Missing []lostEvent `json:"missing"`
		}
		if err := l.fromPrimary(ctx, &page, refillScanSQL, report.AsOf, at.Shard, at.Position, l.config.PageSize, request.Consumer, request.Topic,
			partitions, from, to); err != nil {
			return nil, report, err
		}
		at, more = page.eventPlace, page.Rows == l.config.PageSize
		left = remaining{left.Sent + page.Sent, left.Placed + page.Placed, left.Kept + page.Kept}
		for _, e := range page.Missing {
			if e.Erased {
				report.Erased, report.erased = report.Erased+1, append(report.erased, e.EventID)
				continue
			}
			if e.Purged != nil && *e.Purged && !request.New {
				purged++
				continue
			}
			report.Found++
			if len(report.First) < maxFirst {
				report.First = append(report.First, e.EventID)
			}
			var k *lostKey
			if e.Key != nil {
				k = byKey[orderKey{e.Shard, *e.Key}]
			}
			if k == nil {
				k = &lostKey{key: e.Key}
				keys = append(keys, k)
				if e.Key != nil {
					byKey[orderKey{e.Shard, *e.Key}] = k
					report.Keys++
				}
			}
			e.EventID, e.Key, e.Purged = "", nil, nil // saves memory: shard and position identify the event
			e.place = e.Position << 16                // leaves room to insert scheduled events
			k.events = append(k.events, e)
		}
	}
	if request.New && len(request.Ranges) == 0 {
		if err := l.countDeleted(ctx, &report, left); err != nil {
			return nil, report, err
		}
	}
	if !known && left.Sent == 0 {
		why := ""
		if report.Deleted > 0 {
			why = fmt.Sprintf(", because retention has deleted up to %d", report.Deleted)
		}
		return nil, report, fmt.Errorf("topic %q: the outbox has no event that was sent to it%s: %w", request.Topic, why, ErrNotFound)
	}
	if purged > 0 {
		return nil, report, fmt.Errorf("%w: %d events", ErrPurged, purged)
	}
	for _, k := range keys {
		k.order()
	}
	return keys, report, nil
}

// remaining counts the events of a topic that the outbox still has, as refill_scan.sql describes.
type remaining struct {
	Sent   int64 `json:"sent"`
	Placed int64 `json:"placed"`
	Kept   int64 `json:"kept"`
}

// countDeleted notes the offsets in the cleaned part of the topic that have no event in the outbox.
func (l *Ledger) countDeleted(ctx context.Context, report *RefillReport, left remaining) error {
	var until *time.Time
	var offsets int64
	if err := postgres.QueryRow(ctx, l.db, l.query(refillCleanedSQL), report.Topic).Scan(&until, &offsets); err != nil || until == nil {
		return err
	}
	report.Deleted = max(0, offsets-left.Kept)
	if report.Deleted > 0 || left.Placed < left.Sent {
		report.DeletedBefore = new(until.UTC())
	}
	return nil
}

// lostEvent is an event that a consumer does not have.
type lostEvent struct {
	Shard     int16   `json:"shard"`
	Position  int64   `json:"position"`
	EventID   string  `json:"event_id"`
	Key       *string `json:"key"`
	Purged    *bool   `json:"purged"`
	Erased    bool    `json:"erased"`
	Partition *int32  `json:"partition"`
	Offset    *int64  `json:"offset"`
	SentAt    int64   `json:"sent_at"` // microseconds
	Scheduled bool    `json:"scheduled"`
	place     int64   // in the order in which the events of its key take effect
}

// lostKey is a record key and its events that the consumer does not have, or one event without a key.
type lostKey struct {
	key    *string
	events []lostEvent
}

// order keeps a key's events in position order, but moves scheduled events to the time they were sent.
func (k *lostKey) order() {
	if k.key == nil || !slices.ContainsFunc(k.events, func(e lostEvent) bool { return e.Scheduled }) {
		return
	}
	latest := int64(0)
	for i, e := range k.events {
		if !e.Scheduled {
			latest = max(latest, e.SentAt)
			k.events[i].SentAt = latest
		}
	}
	slices.SortStableFunc(k.events, func(a, b lostEvent) int { return cmp.Compare(a.SentAt, b.SentAt) })
	for i := 1; i < len(k.events); i++ {
		k.events[i].place = max(k.events[i].place, k.events[i-1].place+1)
	}
}

// eventPlace is a place in the outbox, in the order of shard and position.
type eventPlace struct {
	Shard    int16 `json:"shard"`
	Position int64 `json:"position"`
}

// start is the place before the first event.
var start = eventPlace{Shard: -1}

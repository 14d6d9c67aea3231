package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/ledger"
)

// ErrPurged means that the inbox rows of some events to refill may have been deleted, so the events could take effect twice. Set
// RefillRequest.Ranges to the more recent lost offsets, or set RefillRequest.NotReceived. Or rebuild the consumer under another
// name with RefillRequest.New.
var ErrPurged = kind.Conflict.New("rows of the inbox from that time were deleted, so it is not known which events took effect: " +
	"name the offsets that were lost, as far as they are younger, or refill only the not_received findings, or rebuild the consumer under a new name")

var snapshotPattern = regexp.MustCompile(`^\d{1,19}:\d{1,19}:(\d{1,19}(,\d{1,19})*)?$`)

// RefillRequest selects the events that Refill gives to a consumer.
type RefillRequest struct {
	// Consumer names the consumer whose inbox is filled. It is required.
	Consumer string
	// Peer names the consumer's database among Config.Ledger.Peers. The default is this database. Refill needs an operator's
	// privileges there, and its preview those of a peer. The job and the audit entry stay in this database.
	Peer string
	// Topic is the topic that the events were sent to. It is required.
	Topic string
	// Ranges limits the refill to these offsets, such as those from kafka.SubscriberConfig.OnLost. The default is all events,
	// including those with an unknown offset.
	Ranges []ledger.OffsetRange
	// NotReceived limits the refill to the consumer's findings of the kind "not_received". It replaces Ranges on a broker without
	// offsets, and excludes Ranges, Skipped, New and Peer. No archive is read, because retention keeps these events.
	NotReceived bool
	// Skipped selects the events that the consumer has skipped because it had no route for them, instead of those that it never
	// received. It excludes New and Ranges. Later events of their keys may have taken effect already. Erased events are dismissed.
	//
	// If neither outbox nor archive has an event, and Config.Ledger.Connection is set, Refill reads the record at the offset of the skip.
	// That record must have the event's id and payload. For a record without an event_id, its time must match instead of the id.
	Skipped bool
	// Handled selects the events that took effect from Since to before Until, and gives each one more effect. It reads the sources of
	// Skipped, and excludes Skipped, NotReceived, New and Ranges. Events without a key run one after the other, in the order of their
	// source, and newer ones wait. RefillReport.LeftOut counts the other inbox rows of the period.
	//
	// A recorded call is not made again. A follow-up is not written again if the outbox has its event_id.
	Handled bool
	// Since and Until need Handled. Until is required, and must be in the past by the database's clock. Handling an event again moves
	// it out of the period, so a second call with the same Until adds no effect. The default of Since is the oldest inbox row.
	Since, Until time.Time
	// EventIDs limits Handled to these events, as far as they lie in the period. If an id has no inbox row of the topic, the error has
	// the kind NotFound.
	EventIDs []string
	// Type limits Skipped or Handled to one type of event. The default of Skipped is the types that the consumer now has a route for.
	// The default of Handled is all types.
	Type string
	// Archive is the directory of retention's archive. Its events are added too, and their keys stay blocked until all of them are
	// in the inbox, so the database needs room for their payloads. By default no archive is read.
	Archive string
	// AsOf takes the RefillReport.AsOf of a preview and excludes events sent after it. The default is the current moment.
	AsOf string
	// New allows a consumer that is not known to read the topic, such as the next generation of a projection. It does
	// not override ErrPurged for a consumer whose inbox rows were deleted.
	New bool
	// MaxWaiting pauses the refill while this many events wait in the inbox. The default is 10000. It can be exceeded, because
	// Refill does not pause while it adds the archive or the first event of each key, or within a key.
	MaxWaiting int
	// Hold is how long the first event of each key waits for the others to be added. The default is 1 hour, the minimum 1 second.
	// After a crash the keys stay blocked this long, unless you call Refill again.
	Hold time.Duration

	by inbox.By
}

func (r *RefillRequest) setDefaults() {
	r.MaxWaiting = cmp.Or(r.MaxWaiting, 10_000)
	r.Hold = cmp.Or(r.Hold, time.Hour)
}

// name is the consumer as reports and jobs name it.
func (r RefillRequest) name() string {
	if r.Peer == "" {
		return r.Consumer
	}
	return r.Peer + "/" + r.Consumer
}

// replacesRows reports whether the selected events have inbox rows.
func (r RefillRequest) replacesRows() bool { return r.Skipped || r.Handled }

// Validate returns an error that names every invalid field.
func (r RefillRequest) Validate() error {
	r.setDefaults()
	errs := []error{roster.ValidateConsumer(r.Consumer), naming.ValidateTopic(r.Topic)}
	for _, o := range r.Ranges {
		if o.Partition < 0 || o.From < 0 || o.To < o.From {
			errs = append(errs, fmt.Errorf("Ranges: partition %d from %d to %d is no range of offsets", o.Partition, o.From, o.To))
		}
	}
	if r.Skipped && (r.New || len(r.Ranges) > 0) {
		errs = append(errs, errors.New("Skipped selects events by their type, so it cannot be combined with offsets or a rebuild"))
	}
	if r.NotReceived && (r.Skipped || r.New || len(r.Ranges) > 0 || r.Peer != "") {
		errs = append(errs, errors.New("NotReceived selects events by their findings, so it cannot be combined with offsets, skips, a rebuild or a peer"))
	}
	errs = append(errs, r.validateHandled())
	if r.Type != "" && !r.replacesRows() {
		errs = append(errs, fmt.Errorf("Type %q selects among skipped or handled events, so it needs Skipped or Handled", r.Type))
	}
	if !postgres.IsText(r.Type) {
		errs = append(errs, fmt.Errorf("Type %q has a NUL byte or invalid UTF-8", r.Type))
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

// RefillReport says what Refill did or, in a preview, what it would do.
type RefillReport struct {
	Consumer string   `json:"consumer"`
	Peer     string   `json:"peer,omitempty"`
	Topic    string   `json:"topic"`
	AsOf     string   `json:"as_of"`    // the watermark: what was sent later does not count
	Found    int64    `json:"found"`    // events that the consumer did not have
	Had      int64    `json:"had"`      // selected events that its inbox has already
	Keys     int64    `json:"keys"`     // distinct keys of those events; an estimate above 100,000
	Archived int64    `json:"archived"` // how many of those events only the archive has
	Refilled int64    `json:"refilled"` // put into its inbox
	Present  int64    `json:"present"`  // reached the inbox in the meantime
	Gone     int64    `json:"gone"`     // deleted from the outbox since
	First    []string `json:"first"`    // event_ids of the first ones, at most 100
	Erased   int64    `json:"erased"`   // left out, because their content is erased

	// FromTopic is how many of the Found events only Kafka has. It needs RefillRequest.Skipped or Handled.
	FromTopic int64 `json:"from_topic,omitempty"`
	// Unavailable counts the skipped or handled events that this outbox, the archive and the topic lack. Another service may have
	// written them: then refill from there, with RefillRequest.Peer. The type of such a handled event is unknown.
	Unavailable int64 `json:"unavailable,omitempty"`
	// LeftOut counts the rows of the period that RefillRequest.Handled leaves out, apart from Erased. Its keys are "dead", "discarded",
	// "skipped", "waiting", "adopted" for the marks of the command adopt, and "other_type". Only the last depends on RefillRequest.Type.
	LeftOut map[string]int64 `json:"left_out,omitempty"`

	// DeletedBefore is set if a rebuild may be incomplete, because retention has deleted events that were written before this time,
	// and the archive lacks them. Deleted is the most that are missing. It counts offsets, or entries of PostgreSQL's log, so it
	// includes duplicates and the records of other producers. On any other broker it is 0, which means unknown.
	// Both need RefillRequest.New without Ranges.
	DeletedBefore *time.Time `json:"deleted_before,omitempty"`
	Deleted       int64      `json:"deleted"`
	// Unread has a sentence for each file of the archive that is missing or damaged. The events of these files are left out. If
	// DeletedBefore is set, it also names files without a manifest, and says why an archive was not read at all. It also
	// says why Kafka could not be read.
	Unread []string `json:"unread,omitempty"`
	// Warnings say how the refill can do harm. For example, the consumer has already handled later events of the same keys.
	Warnings []string `json:"warnings,omitempty"`

	RefillID string `json:"refill_id,omitempty"` // names the job; "" = a preview, or nothing to add
}

// Refill gives a consumer the events that its topic has deleted. It finds the outbox events that were sent to the topic and have no
// inbox row. It adds them to the inbox with the key, headers and payload that kafka.Marshaler makes, and their partition and
// offset. The consumer's inbox.Subscriber delivers each once, and in slices to a handler that takes slices. The events of a key
// arrive in the order they were written, except that scheduled events arrive in the order they were sent. Events without a key
// count as one key if most of them share a shard, as those of a pipeline's Publisher do. Otherwise, and with Skipped, they have no order.
//
// Refill first blocks every affected key, so later records from the topic wait behind the refilled events. Records handled before
// that moment have already overtaken them. For strict order, start the refill while the consumer is stopped, then start the
// consumer. The consumer must run, because Refill pauses while MaxWaiting events wait for it.
//
// A consumer that does not declare itself may have no inbox.Subscriber. If it is in this database and Config.Ledger.Connection is
// set, Refill watches it. If its group has members, it is not paused, and it claims no event for 20 s, Refill removes the events again
// and fails. A refill of skipped or handled events only warns.
//
// To rebuild a consumer from the whole past, set New and Archive, and choose an unused name. The consumer may also read the topic
// from its start: each event still takes effect once. RefillReport.DeletedBefore and Unread say whether a part of the past is missing.
//
// If ctx ends, Refill stops cleanly with the context's error, and the next call continues. Two refills of one consumer and topic
// may run at once, but one may release keys that the other blocks. Refill needs about 170 bytes of memory for each event of the
// outbox and each scheduled event. Of the archive it holds one file at a time.
//
// Events that are sent after a preview would make its Confirm stale, so set AsOf from its report. A preview locks nothing.
//
// If the consumer is not known to read the topic, the error has the kind NotFound. With New, that needs outbox and archive to have no
// event of the topic too. See also ErrPurged.
func (c *Client) Refill(request RefillRequest) Change[RefillReport] {
	return Change[RefillReport]{
		invalid: request.Validate(),
		preview: func(ctx context.Context) (Preview[RefillReport], error) {
			p, err := c.newRefillPlan(request)
			if err == nil {
				err = p.find(ctx)
			}
			if err == nil {
				err = p.weigh(ctx)
			}
			if err != nil {
				err = fmt.Errorf("admin: preview refill: %w", err)
			}
			return Preview[RefillReport]{Count: p.report.Found, Confirm: p.lacking.String(), Warnings: p.report.Warnings, Report: p.report}, err
		},
		apply: func(ctx context.Context, confirm string, by inbox.By) (RefillReport, error) {
			p, err := c.newRefillPlan(request)
			p.request.by = by
			if err = cmp.Or(by.Validate(), err); err == nil {
				err = p.carryOut(ctx, confirm)
			}
			if err != nil && p.report.Refilled > 0 {
				err = kind.Partly.Mark(err)
			}
			if err != nil {
				err = fmt.Errorf("admin: refill: %w", err)
			}
			return p.report, err
		},
	}
}

func (p *refillPlan) carryOut(ctx context.Context, confirm string) error {
	if p.inbox.Peer { // refuse a read-only role before a job is recorded
		if err := p.ask(ctx, p.inbox.CheckWritable); err != nil {
			return err
		}
	}
	if err := p.find(ctx); err != nil {
		return err
	}
	if err := confirmation.Check(confirm, p.lacking.String()); err != nil {
		return err
	}
	if err := p.weigh(ctx); err != nil {
		return err
	}
	if err := p.inbox.Withhold(ctx, p.erased); err != nil {
		return err
	}
	run, err := newRefillRun(ctx, p)
	if err != nil {
		return err
	}
	if err := run.doubtUptake(ctx); err != nil {
		return err
	}
	if err := run.begin(ctx); err != nil {
		return err
	}
	if p.report.Found > 0 {
		return run.drive(ctx)
	}
	if err := run.load(ctx, func(*string) bool { return false }); err != nil { // for its erased events
		return err
	}
	if err = run.handOver(ctx); errors.Is(err, errNoUptake) {
		return run.withdraw(ctx)
	}
	return err
}

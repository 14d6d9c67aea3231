package witness

import (
	"cmp"
	"context"
	_ "embed"
	"time"

	"github.com/millrace-go/millrace/internal/offsets"
)

var (
	//go:embed sql/offsets.sql
	offsetsSQL string
	//go:embed sql/absences.sql
	absencesSQL string
)

// clockSkew is how far the clocks of two databases may differ.
const clockSkew = time.Minute

// passedBy returns, for each partition, the offset below which a consumer reads nothing more. The group's offset also shows a reset
// that the consumer has not seen yet. It does not count on a standby, whose inbox may lag behind it.
func (p *Peer) passedBy(ctx context.Context, consumer, topic string) (map[int32]int64, error) {
	reader := Reader{Name: consumer, Topic: topic}
	if passed, ok := p.passed[reader]; ok {
		return passed, nil
	}
	passed := map[int32]int64{}
	if err := p.read(ctx, &passed, offsetsSQL, consumer, topic, p.topics[topic]); err != nil {
		return nil, err
	}
	if !p.Standby {
		committed, err := p.Committed(ctx, consumer, topic)
		if err != nil {
			return nil, err
		}
		if offsets.Anonymous(p.topics[topic]) { // the stored offsets may be those of a deleted topic, whose commits went with it
			for partition := range passed {
				passed[partition] = 0
			}
		}
		for partition, offset := range committed {
			passed[partition] = max(passed[partition], offset)
		}
	}
	p.passed[reader] = passed
	return passed, nil
}

// absences explains why a consumer has no inbox row for events of one topic. absences.sql fills the exported fields.
type absences struct {
	Began   map[int32]int64 `json:"began"` // a start setting skipped the offsets below
	Purged  offsets.Purges  `json:"purged"`
	Cleaned bool            `json:"cleaned"` // a cleaner has come across the consumer
	Oldest  *time.Time      `json:"oldest"`  // of the rows that are done

	NewAt  *time.Time      `json:"new_at"` // as in the view inbox_consumer
	Starts map[int32]int64 `json:"starts"`

	topicID       string
	passed        map[int32]int64
	untracedUntil *time.Time
}

// state returns the state of an event that has no inbox row.
func (a absences) state(e Event) string {
	passed, reads := a.passed[e.Partition]
	switch {
	case a.beforeStart(e):
		return BeforeStart
	case Missed(e.Before): // a purge since then has not made up for it
		return e.Before
	case !e.sent() || e.Offset < 0:
		return Awaiting
	case e.Offset < a.Began[e.Partition]:
		return Earlier
	case a.Purged.Include(a.topicID, e.asSent(), passed), e.Offset < passed && a.mayBePurgedUntraced(e):
		return "done"
	case e.Relay == Expired && reads:
		return Lost
	case e.Relay == Published && e.Offset < passed:
		return Skipped
	}
	return Awaiting
}

func (e Event) asSent() offsets.Sent {
	return offsets.Sent{Partition: e.Partition, Offset: e.Offset, CreatedAt: e.CreatedAt, SentAt: *cmp.Or(e.SentAt, &e.CreatedAt)}
}

// mayBePurgedUntraced reports whether the event is old enough for a purge that left no record. Retention deletes the oldest rows first.
func (a absences) mayBePurgedUntraced(e Event) bool {
	untraced := a.untracedUntil != nil && e.CreatedAt.Before(*a.untracedUntil)
	return untraced && a.Cleaned && (a.Oldest == nil || e.CreatedAt.Before(a.Oldest.Add(clockSkew)))
}

// beforeStart is the SQL function before_start for an event of another database.
func (a absences) beforeStart(e Event) bool {
	return a.NewAt != nil && e.SentAt != nil && e.SentAt.Before(*a.NewAt) && e.sent() && e.Offset >= 0 && e.Offset < a.Starts[e.Partition]
}

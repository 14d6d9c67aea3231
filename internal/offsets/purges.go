package offsets

import (
	"slices"
	"time"
)

// A purge mark and an event may get their times from different databases. Each question allows for that in its safe direction.
const (
	wideSkew   = time.Minute
	narrowSkew = time.Second
)

// Purges are the purge marks of a consumer in a topic: the rows of inbox_purged, under any id.
type Purges []Mark

// Mark says how far retention has deleted a consumer's inbox rows in one partition, under one id of the topic.
type Mark struct {
	TopicID   string `json:"topic_id"`
	Partition int32  `json:"kafka_partition"` // None = rows that have no offset in the consumer's topic
	Below     int64  `json:"below"`
	// Duplicates is the same for noted duplicates. The receipt of an event that was sent twice names the later record.
	Duplicates int64 `json:"duplicates_below"`

	Steps   []Purge `json:"steps"`    // none if the mark is older than that column
	MovedBy *int64  `json:"moved_by"` // set if the mark has followed the records from another id
}

// Purge says that rows below an offset were deleted at the time Purged. The newest of them was from the time Handled.
type Purge struct {
	Below   int64     `json:"below"`
	Handled time.Time `json:"handled"`
	Purged  time.Time `json:"purged"`
}

// Sent is an event that was sent to the topic. Its receipt does not say which id the topic had.
type Sent struct {
	Partition         int32
	Offset            int64 // None = not known
	CreatedAt, SentAt time.Time
}

// Any reports whether the consumer has lost an inbox row.
func (p Purges) Any() bool {
	return slices.ContainsFunc(p, func(m Mark) bool { return m.Below > 0 || m.Partition == None })
}

// MayInclude reports whether the event's inbox row may have been deleted. Ask it before you hand the event to the consumer again.
func (p Purges) MayInclude(e Sent) bool {
	return slices.ContainsFunc(p, func(m Mark) bool {
		if m.Partition == None {
			return slices.ContainsFunc(m.Steps, func(s Purge) bool { return e.SentAt.Before(s.Handled.Add(wideSkew)) })
		}
		return m.Below > 0 && (e.Offset == None || m.reaches(e)) && m.hasStep(e, func(s Purge) bool { return e.SentAt.Before(s.Purged.Add(wideSkew)) })
	})
}

// Include reports whether a purge explains that the event has no inbox row, in the topic that has this id now. Ask it before you
// count the event as handled. passed is the offset that the consumer has reached.
//
// A mark's offsets may be those of a deleted topic, unless it has a certain id, or those of records that a truncation has removed. So
// the event must have been sent before the purge. Purges continue long after a topic is recreated, so the event must also be as old
// as the deleted rows. A receipt can be later than the handling, but an event can also be sent long after it was written. So the time
// of writing counts only where the consumer has passed the offset.
func (p Purges) Include(topicID string, e Sent, passed int64) bool {
	return slices.ContainsFunc(p, func(m Mark) bool {
		switch {
		case !m.reaches(e) || m.TopicID != topicID && !Anonymous(m.TopicID):
			return false
		case !Anonymous(m.TopicID) && m.MovedBy == nil && (e.Offset < passed || len(m.Steps) == 0):
			return true
		case len(m.Steps) == 0:
			return e.Offset < passed
		}
		since := e.SentAt
		if e.Offset < passed {
			since = e.CreatedAt
		}
		// A consumer that stores no offsets may store no record times either. Its position then makes up for a clock that is behind.
		reached := m.TopicID == "" && e.Offset < passed
		return m.hasStep(e, func(s Purge) bool {
			return e.SentAt.Before(s.Purged) && (reached || since.Before(s.Handled.Add(narrowSkew)))
		})
	})
}

func (m Mark) reaches(e Sent) bool {
	return m.Partition == e.Partition && e.Offset != None && e.Offset < max(m.Below, m.Duplicates)
}

// hasStep reports whether a step beyond the event's offset fits. A mark that has no times fits every event.
func (m Mark) hasStep(e Sent, fits func(Purge) bool) bool {
	return len(m.Steps) == 0 || slices.ContainsFunc(m.Steps, func(s Purge) bool { return e.Offset < s.Below && fits(s) })
}

// below returns the offset before which records of one id may have lost their inbox rows. It is 0 if none has.
func (p Purges) below(partition int32, topicID string) int64 {
	at := slices.IndexFunc(p, func(m Mark) bool { return m.Partition == partition && m.TopicID == topicID })
	if at < 0 {
		return 0
	}
	return p[at].Below
}

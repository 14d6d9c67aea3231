package offsets

import "context"

// Table holds the offsets of all consumers. Its errors match errors.ErrUnsupported if a migration or a grant is missing.
type Table interface {
	Load(ctx context.Context, topic Topic) (State, error)
	// Begin stores where partitions begin. It fails if the database is no longer in this incarnation.
	Begin(ctx context.Context, topic Topic, incarnation string, beginnings []Beginning) error
	// Save moves offsets forward. It leaves out, and returns, the partitions whose effects the database may have lost.
	Save(ctx context.Context, topic Topic, steps []Step) (doubted []int32, err error)
}

// Topic is a topic as one consumer reads it. ID distinguishes it from a deleted topic of the same name.
type Topic struct{ Consumer, Name, ID string }

// Step is the progress on a partition: records before Next were handled in Incarnation, which held at least Saved.
type Step struct {
	Partition   int32  `json:"number"`
	Incarnation string `json:"incarnation"`
	Saved       int64  `json:"saved"`
	Next        int64  `json:"next"`
}

// State is what a database knows about a Topic.
type State struct {
	Database    string
	Incarnation string // changes whenever the database may have lost commits
	Rows        map[int32]Row
}

// Row is what a database knows about a partition. Each offset can be None.
type Row struct {
	Next   int64 // all records before it are handled or skipped
	Began  int64 // where signed commits began
	Purged int64 // records before it may have lost their inbox rows to retention
}

func (s State) row(partition int32) Row {
	if row, ok := s.Rows[partition]; ok {
		return row
	}
	return Row{None, None, None}
}

func (s State) own(c Commit) bool { return c.Signed() && c.Database == s.Database }

// Foreign reports whether a consumer of another database made the commit.
func (s State) Foreign(c Commit) bool { return c.Signed() && c.Database != s.Database }

// Restored reports whether the database has certainly lost progress that it once held.
func (s State) Restored(partition int32, c Commit) bool {
	return s.own(c) && s.Reached(partition, c) < c.Stored
}

// Reached returns how far the database vouches for a commit. It takes a commit that it has not signed as it is.
func (s State) Reached(partition int32, c Commit) int64 {
	switch row := s.row(partition); {
	case !s.own(c):
		return c.At
	case row.Next == None: // the backup is older than the consumer's first start
		return c.Began
	default:
		return min(row.Next, c.At)
	}
}

// Resume returns where reading continues: at Reached, but after all records whose duplicates the inbox would not detect.
func (s State) Resume(partition int32, c Commit) int64 {
	return min(max(s.Reached(partition, c), s.row(partition).Purged), c.At)
}

// Beginning is what the database stores when a member begins to read a partition.
type Beginning struct {
	Partition int32 `json:"number"`
	Next      int64 `json:"next"`
	Began     int64 `json:"began"`

	// The offsets from SkipFrom to before SkipTo are skipped on purpose. The range may be empty.
	SkipFrom int64  `json:"skip_from"`
	SkipTo   int64  `json:"skip_to"`
	Reason   string `json:"reason"`
}

// The reasons for skipping offsets.
const (
	Start   = "start"   // a start setting
	Reset   = "reset"   // an unsigned commit ahead of the stored offset
	Earlier = "earlier" // they were read before commits were signed
)

// Begin returns what to store for a member that finds the commit c and starts reading at the offset at. needed is false if the
// database holds that already.
func (s State) Begin(partition int32, c Commit, at int64) (b Beginning, needed bool) {
	row := s.row(partition)
	b = Beginning{Partition: partition, Next: at, Began: at}
	own := s.own(c)
	if row.Began != None {
		b.Began = min(row.Began, at)
	} else if own {
		b.Began = min(c.Began, at)
	}
	switch {
	case s.Foreign(c): // nothing explains the records that another database took
	case row.Began == None && c.At == None:
		b.SkipTo, b.Reason = at, Start
	case row.Began == None:
		b.SkipTo, b.Reason = min(s.Reached(partition, c), at), Earlier
	case !own && min(c.At, at) > row.Next:
		b.SkipFrom, b.SkipTo, b.Reason = row.Next, min(c.At, at), Reset
	}
	// A member that was killed between storing and committing leaves the stored offset ahead. That offset stays true.
	ahead := own && at == c.At && row.Next > at
	return b, row.Began != b.Began || row.Next != at && !ahead
}

package offsets

import "cmp"

// Partition is what Kafka and the subscriber's settings say about a partition that a member is about to read.
type Partition struct {
	Number  int32
	TopicID string
	Commit  Commit
	Log     *Range // the offsets that the partition has; nil = not known

	// These matter only without a commit.
	Copy    int64 // the offset that the subscriber's store has under TopicID, or None
	Setting int64 // where the start settings begin; None = the broker decides
	Newest  bool  // that is only the end at some moment, so a Copy replaces it
}

// Start is where a partition starts, what an operator must be told about it, and what the database stores.
type Start struct {
	At int64 // None = the broker decides

	Restored bool // the database has certainly lost progress that it once held
	Foreign  bool // a consumer of another database made the commit
	PastEnd  bool // the commit or the copy lies past the end of the log, and does not count
	Stale    bool // the row may be from before the log lost its end, and does not count
	Unplaced bool // inbox rows were deleted, and no mark of this id says whether they lie before At

	Lost      Range // Kafka deleted these records before they were read
	Spared    Range // these records would be read, but their inbox rows may be deleted
	Repeats   Range // these records are read although their inbox rows may be deleted
	Rewound   Range // the group was moved back or deleted, so these records are read again, and the inbox drops them
	Uncertain Range // the database may lack these records, and they are not read; offsets below 0 never were in this log

	Origin     Origin     // for the signatures of the coming commits
	Truncation Truncation // for those signatures too
	Beginning  Beginning  // its Began is for those signatures too
	Changed    bool       // the database does not hold Beginning yet
	Recovery   *Recovery  // nil = nothing to store
}

// Start decides where a partition starts. It weighs two harms: a record that is skipped loses its effect, and a record that is read
// again below the purge mark repeats it.
func (s State) Start(p Partition) Start {
	d := decision{State: s, Partition: p, Start: Start{Foreign: s.Foreign(p.Commit)}, began: None}
	d.row, d.stored = s.Rows[p.Number]
	if d.row.TopicID == p.TopicID && d.stored {
		d.began = d.row.Began
	}
	if d.signedHere() {
		d.Truncation = p.Commit.Truncation
	}
	switch c := p.Commit; {
	case c.At == None:
		d.withoutCommit()
	case d.pastEnd(c.At):
		d.fromFirst()
	case s.Restored(p.Number, c) || s.own(c) && (c.Signed() || d.signedID() != p.TopicID):
		d.fromSignature()
		d.distrustStaleRow()
	default:
		d.fromReset()
	}
	d.stayInLog()
	d.Beginning.Partition, d.Beginning.Next, d.Beginning.Began = p.Number, d.At, d.At
	if d.began != None {
		d.Beginning.Began = min(d.began, d.At)
	}
	// A member that was killed between storing and committing leaves the stored offset ahead. That offset stays true.
	ahead := s.own(p.Commit) && p.Commit.Signed() && d.At == p.Commit.At && d.row.Next > d.At && !d.Stale
	d.Changed = !d.continues() || d.row.Began != d.Beginning.Began || d.row.Next != d.At && !ahead
	return d.Start
}

func (s State) own(c Commit) bool { return c.Database != "" && c.Database == s.Database }

// Foreign reports whether a consumer of another database made the commit.
func (s State) Foreign(c Commit) bool { return c.Signed() && c.Database != s.Database }

// Restored reports whether the database has certainly lost progress that it once held. The topic's present id does not matter.
func (s State) Restored(partition int32, c Commit) bool {
	return s.own(c) && s.Reached(partition, c) < c.Stored
}

// Reached returns how far the database vouches for a commit that it has signed, in the offsets of the signature.
func (s State) Reached(partition int32, c Commit) int64 {
	if shift, linked := s.link(partition, c); linked {
		return min(s.Rows[partition].Next+shift, c.Made)
	}
	return c.Began // the backup is older than the consumer's first start under that id
}

// link returns what to add to an offset of the partition's row to get one of the signature, if the two can be compared.
func (s State) link(partition int32, c Commit) (shift int64, linked bool) {
	switch row, stored := s.Rows[partition]; {
	case !stored:
		return 0, false
	case c.TopicID == "" || c.TopicID == row.TopicID:
		return 0, true
	default:
		return c.Origin.Shift, c.Origin.TopicID == row.TopicID
	}
}

// decision is the work of State.Start.
type decision struct {
	State
	Partition
	Start

	row    Row
	stored bool  // the partition has a row
	began  int64 // where signed commits began, under this id
}

// continues reports whether the row belongs to this id.
func (d *decision) continues() bool { return d.stored && d.row.TopicID == d.TopicID }

// signedID returns the id that the signature's offsets belong to.
func (d *decision) signedID() string { return cmp.Or(d.Commit.TopicID, d.row.TopicID, d.TopicID) }

// signedHere reports whether this database has made the commit, under this id.
func (d *decision) signedHere() bool {
	return d.own(d.Commit) && d.Commit.Signed() && d.Commit.TopicID == d.TopicID
}

func (d *decision) pastEnd(at int64) bool { return d.Log != nil && at > d.Log.To }

// first returns the offset of the oldest record, or 0.
func (d *decision) first() int64 {
	if d.Log == nil {
		return 0
	}
	return d.Log.From
}

// mark returns the purge mark that certainly belongs to this id, or 0.
func (d *decision) mark() int64 {
	if Anonymous(d.TopicID) {
		return 0
	}
	return d.Purges.below(d.Number, d.TopicID)
}

// rowMark returns the purge mark that probably belongs to the id of the row, or 0.
func (d *decision) rowMark() int64 {
	below := d.Purges.below(d.Number, cmp.Or(d.row.TopicID, d.TopicID))
	if !d.row.Recreated {
		below = max(below, d.Purges.below(d.Number, ""))
	}
	return below
}

// warnOfPurges notes what a start without the database's consent may repeat.
func (d *decision) warnOfPurges() {
	from := max(d.At, d.first())
	d.Repeats = between(from, d.mark())
	if d.stored && !d.continues() {
		d.Unplaced = d.rowMark() > 0
	} else {
		d.Unplaced = d.rowMark() > max(from, d.mark())
	}
}

// noteRewind notes the handled records that an operator may expect to take effect again. Only a start without a signed commit calls it:
// a member that was killed leaves its signed commit behind the stored offset too.
func (d *decision) noteRewind() {
	if d.continues() && d.began != None && !d.Start.Foreign {
		d.Rewound = between(max(d.At, d.first(), d.mark(), d.began), d.row.Next)
	}
}

// withoutCommit starts as the settings say, but after the purge mark, and never after the stored offset. So deleting a group still
// makes it read the topic again, as far as the inbox recognises the records.
func (d *decision) withoutCommit() {
	stored := d.Copy
	if stored == None && d.continues() {
		stored = d.row.Next
	}
	switch asked := max(d.Setting, d.first()); {
	case stored == None:
		d.At = d.Setting
	case d.pastEnd(stored):
		d.fromFirst()
		return
	case d.Newest:
		d.At = stored
	default:
		d.At = min(max(asked, d.mark()), stored)
		d.Spared = between(asked, d.At)
	}
	d.warnOfPurges()
	d.noteRewind()
	if d.began == None {
		d.skip(0, max(d.At, d.first()), Setting)
	}
}

// fromFirst reads a log again that was recreated or has lost its end. A stale offset would later skip its new records.
func (d *decision) fromFirst() {
	d.At, d.PastEnd = d.first(), true
	d.noteTruncation()
	if d.continues() && !d.pastEnd(d.mark()) { // a mark past the end describes records that are gone
		d.At = max(d.At, min(d.mark(), d.row.Next))
		d.Spared = between(d.first(), d.At)
	}
	// Another program may have handled the records before the first start. Without an id, that start may be a deleted topic's.
	if !Anonymous(d.TopicID) && !d.pastEnd(d.began) {
		d.At = max(d.At, d.began)
	}
	d.warnOfPurges()
	d.Repeats = between(d.Repeats.From, min(d.Repeats.To, d.Log.To))
	if d.began == None && !d.Start.Foreign {
		d.skip(0, d.At, Earlier)
	}
}

// fromReset obeys a commit that this database has not made.
func (d *decision) fromReset() {
	d.At = d.Commit.At
	d.warnOfPurges()
	d.noteRewind()
	switch {
	case d.Start.Foreign: // nothing explains the records that another database took
	case d.began == None:
		d.skip(0, d.At, Earlier)
	default:
		d.skip(d.row.Next, d.At, Reset)
	}
}

// fromSignature goes back from the commit by what the database lacks, but not to records whose duplicates the inbox would not detect.
func (d *decision) fromSignature() {
	c := d.Commit
	d.Start.Restored = d.State.Restored(d.Number, c)
	shift := d.translation()
	link, linked := d.link(d.Number, c)
	wanted, floor := min(d.Reached(d.Number, c)+shift, c.At), d.mark()
	d.Start.Origin = c.Origin
	if d.signedID() != d.TopicID {
		d.Start.Origin = Origin{d.signedID(), shift}
	}
	recovery := Recovery{Partition: d.Number}
	switch {
	case d.continues() && d.signedID() != d.TopicID: // the move is stored already, so the row needs no translation
		wanted = min(d.row.Next, c.At)
	case linked:
		floor = max(floor, d.movedMark(link+shift))
		if !d.continues() {
			d.Start.Origin = Origin{d.row.TopicID, link + shift}
			recovery.From, recovery.Shift, recovery.Handled = d.row.TopicID, link+shift, max(wanted, 0)
		}
	case d.stored && d.row.Began != None: // nothing says which of the earlier records the database had under its id
		d.Uncertain = between(0, wanted)
	}
	if d.began == None {
		d.began = max(c.Began+shift, 0)
		if recovery.From == "" && d.Uncertain.Len() == 0 {
			d.skip(0, wanted, Earlier)
		}
	}
	d.At = min(max(wanted, floor, 0), c.At)
	if !c.Signed() { // a tool may have moved it below the mark
		d.Repeats = between(max(d.At, d.first()), d.mark())
	}
	if d.At > wanted {
		d.Uncertain = Range{wanted - d.Uncertain.Len(), d.At}
	}
	recovery.Uncertain = d.Uncertain
	if recovery.From != "" || d.Uncertain.Len() > 0 {
		d.Recovery = &recovery
	}
}

// translation returns what to add to an offset of the signature to get one of this id. Where no id tells a mirror from a reset, a
// commit that was moved back counts as a mirror's: its offsets are lower, and that reading loses no record.
func (d *decision) translation() int64 {
	c := d.Commit
	switch {
	case d.signedID() != d.TopicID:
		return c.At - c.Made
	case Anonymous(d.TopicID) || c.TopicID == "" && !d.stored:
		return min(c.At-c.Made, 0)
	}
	return 0
}

// movedMark returns the purge mark of the row's id as an offset of this id, or 0.
func (d *decision) movedMark(shift int64) int64 {
	below := d.rowMark()
	if below == 0 || Anonymous(d.row.TopicID) && below+shift > max(d.Commit.At, d.row.Next+shift) { // that of a deleted topic
		return 0
	}
	return below + shift
}

func (d *decision) skip(from, to int64, reason string) {
	if from < to {
		d.Beginning.Skip, d.Beginning.Reason = Range{from, to}, reason
	}
}

func (d *decision) stayInLog() {
	if d.At != None && d.At < d.first() {
		d.Lost, d.At = Range{d.At, d.first()}, d.first()
	}
}

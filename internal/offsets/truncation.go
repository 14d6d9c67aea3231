package offsets

// A log that has lost its end gives those offsets to other records. A backup from before the consumer noticed that has a row with the
// earlier meaning, which can look as if nothing were missing. The restore also undoes any note in the database, so the commits carry one.

import "hash/crc32"

// Truncation is the part of a signature that remembers such a loss. The zero value means none.
type Truncation struct {
	End         int64  // stored offsets up to this one can be from before the loss
	Incarnation uint32 // a checksum of the State.Incarnation in which the log was read again
}

func (s State) incarnationSum() uint32 { return crc32.ChecksumIEEE([]byte(s.Incarnation)) }

// truncation returns the commit's Truncation, if that concerns this database and this id.
func (d *decision) truncation() Truncation {
	if c := d.Commit; d.own(c) && c.Signed() && c.TopicID == d.TopicID {
		return c.Truncation
	}
	return Truncation{}
}

// noteTruncation makes the coming commits remember the loss. Without an id, the topic was more likely recreated, and would be read
// again after each restart of the database until it had its former length.
func (d *decision) noteTruncation() {
	if d.continues() && !Anonymous(d.TopicID) {
		d.Truncation = Truncation{End: max(d.Truncation.End, d.row.Next), Incarnation: d.incarnationSum()}
	}
}

// rowMayBeStale reports whether a restore may have brought back a row from before the loss, and records before that row can be read.
func (d *decision) rowMayBeStale() bool {
	return d.Log != nil && d.continues() && d.row.Next > max(d.first(), d.mark()) &&
		d.row.Next <= d.Truncation.End && d.Truncation.Incarnation != d.incarnationSum()
}

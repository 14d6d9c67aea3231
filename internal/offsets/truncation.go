package offsets

import "hash/crc32"

// Truncation is the part of a signature that remembers that the log has lost its end. The zero value notes no loss.
//
// Other records then take those offsets, but the row in an older backup still counts them as handled. A restore would also undo a
// note in the database, so the commits carry it.
type Truncation struct {
	End         int64  // stored offsets up to this one can be from before the loss
	Incarnation uint32 // a checksum of the State.Incarnation in which the log was read again
}

// noteTruncation makes the coming commits remember the loss. Without an id, the topic was more likely recreated, and would be read
// again after each restart of the database until it had its former length.
func (d *decision) noteTruncation() {
	reached := d.row.Next
	if d.signedHere() { // an interrupted start may have lowered the row already; a tool's commit proves no loss
		reached = max(reached, d.Commit.At)
	}
	if d.continues() && !Anonymous(d.TopicID) && d.pastEnd(reached) {
		d.Truncation = Truncation{End: max(d.Truncation.End, reached), Incarnation: d.incarnationSum()}
	}
}

// distrustStaleRow goes back to the purge mark if a restore may have brought back a row from before the loss. A mark past the end
// counts here, unlike in fromFirst: the backup has the effects of the records that survived.
//
// It goes back no further than the consumer's first start: another program may have handled the earlier records, and left no inbox
// rows. If the log was cut below that start, the new records there are skipped. Nothing says where the cut was.
func (d *decision) distrustStaleRow() {
	noted := d.Truncation
	if noted.End == 0 || noted.Incarnation == d.incarnationSum() || d.Log == nil || d.continues() && d.row.Next > noted.End {
		return
	}
	d.Truncation.Incarnation = d.incarnationSum()
	if !d.continues() { // fromSignature has gone back to where signed commits began
		return
	}
	if floor := max(d.first(), d.rowMark()); d.row.Next > floor {
		d.At, d.Stale = min(d.At, max(floor, d.row.Began)), true
		d.Spared = between(d.first(), min(d.At, floor))
	}
}

func (s State) incarnationSum() uint32 { return crc32.ChecksumIEEE([]byte(s.Incarnation)) }

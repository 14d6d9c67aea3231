package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/millrace-go/millrace/internal/offsets"
)

const repeats = "follow-up events without derived ids and calls to other systems repeat"

var (
	errRestored  = errors.New("the effects in between are lost and are made again; " + repeats + ", and a later reset of the group is forgotten")
	errUncertain = errors.New("their inbox rows were deleted, or the mirror lacks them, or the backup is from another id of the topic: check these records yourself")
	errRepeats   = errors.New("retention or a purge deleted inbox rows there: unless you intend that, stop the consumer and reset the group to the end of the range")
	errRewound   = errors.New("the inbox drops each event that it has as a duplicate: to handle events again, run `millrace reconcile refill --handled`; " +
		"to rebuild from the whole past, give the consumer a new name; after a kill before the group's first commit, do nothing")
	errStale    = errors.New("the database has restarted or was restored: after a restore, run `millrace reconcile run`; if effects were lost, " + repeats)
	errUnplaced = errors.New("the rows were deleted under another or an unknown id of the topic: unless the topic was recreated, stop the consumer and reset the group past them")
)

// beginAt stores where the partitions start and which offsets they skip, and logs what is unusual about that.
func (s *groupSubscription) beginAt(ctx context.Context, r recalled, commits map[int32]offsets.Commit, starts map[int32]offsets.Start) (map[int32]*storedOffset, error) {
	if err := s.storeStarts(ctx, r, starts); err != nil {
		return nil, fmt.Errorf("stored offsets: %w", err)
	}
	tracked := map[int32]*storedOffset{}
	var unsaved, rewound []int32
	var records int64
	for number, begin := range starts {
		if s.logStart(number, commits[number], begin) {
			unsaved = append(unsaved, number)
		}
		if n := begin.Rewound.Len(); n > 0 {
			rewound, records = append(rewound, number), records+n
		}
		if s.storesOffsets() {
			tracked[number] = newStoredOffset(r, commits[number], begin)
		}
	}
	if len(unsaved) > 0 {
		slices.Sort(unsaved)
		s.logger.Info("Reading again from the last stored offset; if the database has lost effects since then, "+repeats,
			watermill.LogFields{"partitions": unsaved})
	}
	if len(rewound) > 0 {
		slices.Sort(rewound)
		s.logger.Error("The group was moved back or deleted, but the events that the inbox recognises take no effect again", errRewound,
			watermill.LogFields{"partitions": rewound, "records": records})
	}
	return tracked, nil
}

// signs reports whether the commits after this start are signed. If not, examine signs them later.
func (r recalled) signs(begin offsets.Start) bool { return r.state.Database != "" && begin.At >= 0 }

func newStoredOffset(r recalled, commit offsets.Commit, begin offsets.Start) *storedOffset {
	p := &storedOffset{topicID: r.topicID, start: begin.At, saved: offsets.None}
	p.next.Store(begin.At)
	if !r.signs(begin) {
		return p
	}
	p.database, p.incarnation, p.saved = r.state.Database, r.state.Incarnation, begin.At
	p.began, p.origin, p.truncation, p.foreign = begin.Beginning.Began, begin.Origin, begin.Truncation, begin.Foreign
	if begin.Restored {
		p.reread = max(0, commit.At-begin.At)
	}
	return p
}

func (s *groupSubscription) storeStarts(ctx context.Context, r recalled, starts map[int32]offsets.Start) error {
	var recoveries []offsets.Recovery
	var beginnings []offsets.Beginning
	for _, begin := range starts {
		if begin.Recovery != nil {
			recoveries = append(recoveries, *begin.Recovery)
		}
		if r.signs(begin) && begin.Changed {
			beginnings = append(beginnings, begin.Beginning)
		}
	}
	topic := s.storedTopic(r.topicID)
	if len(recoveries) > 0 {
		_, err := askStore(ctx, func(ctx context.Context) (struct{}, error) {
			return struct{}{}, s.stored.table.Recover(ctx, topic, recoveries)
		})
		if unsupported(err) { // the partitions still start at the right offsets
			s.logger.Error("Cannot record this restore or change of the topic's id, so reconciliation and refills can misjudge older records", err, nil)
		} else if err != nil {
			return err
		}
	}
	if len(beginnings) == 0 {
		return nil
	}
	_, err := askStore(ctx, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, s.stored.table.Begin(ctx, topic, r.state.Incarnation, beginnings)
	})
	return err
}

// logStart logs and reports the start of one partition. It returns true if the partition only goes back because its offset was not
// saved, which the caller logs for all partitions together.
func (s *groupSubscription) logStart(number int32, commit offsets.Commit, begin offsets.Start) (unsaved bool) {
	of := func(r offsets.Range) watermill.LogFields {
		return watermill.LogFields{"partition": number, "from": r.From, "to": r.To}
	}
	at := watermill.LogFields{"partition": number, "offset": begin.At}
	if begin.Recovery != nil && begin.Recovery.From != "" {
		s.logger.Info("The topic has another id and has kept its records, as a mirror does", at.Add(watermill.LogFields{"shift": begin.Recovery.Shift}))
	}
	if begin.Beginning.Reason == offsets.Reset {
		s.logger.Info("The group's offset was moved by a tool or an older program; the records in between are skipped", of(begin.Beginning.Skip))
	}
	if begin.Spared.Len() > 0 {
		s.logger.Info("Records whose inbox rows were deleted are not read again; to read them anyway, reset the group", of(begin.Spared))
	}
	if begin.Repeats.Len() > 0 {
		s.logger.Error("Records are read again that can take effect twice", errRepeats, of(begin.Repeats))
	}
	if begin.Unplaced {
		s.logger.Error("Records may be read again that can take effect twice", errUnplaced, at)
	}
	if begin.Uncertain.Len() > 0 {
		s.logger.Error("Records that the database may lack are not read again", errUncertain, of(begin.Uncertain))
	}
	if begin.Lost.Len() > 0 {
		s.report(Lost{Topic: s.topic, Partition: number, From: begin.Lost.From, To: begin.Lost.To})
	}
	if begin.Foreign {
		s.logger.Error("The committed offset is another database's; reading continues there, and this database may miss earlier records",
			errForeign, watermill.LogFields{"partition": number, "offset": commit.At, "other_database": commit.Database})
	}
	if begin.Stale {
		s.logger.Error("The stored offset may be from before the partition lost its end; reading this range again, and nothing before it",
			errStale, of(offsets.Range{From: begin.At, To: commit.At}))
	}
	switch {
	case begin.PastEnd:
		s.logger.Error("The committed offset is past the end of the partition: the topic was made anew or has lost records; it is read again",
			kerr.OffsetOutOfRange, watermill.LogFields{"partition": number, "offset": commit.At, "from": begin.At})
	case begin.Restored && begin.At != commit.At:
		s.logger.Error("The database was restored or has failed over; reading again from its stored offset", errRestored,
			of(offsets.Range{From: begin.At, To: commit.At}))
	default:
		return begin.At < commit.At && !begin.Stale
	}
	return false
}

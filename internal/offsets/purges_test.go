package offsets_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/offsets"
)

func TestWhatPurgeMarksSayAboutAnEvent(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2030, 1, n, 0, 0, 0, 0, time.UTC) }
	sent := func(offset int64, created, at int) offsets.Sent {
		return offsets.Sent{Offset: offset, CreatedAt: day(created), SentAt: day(at)}
	}
	// The first topic had 200 records by day 2. Its successor began on day 5, and the consumer had 10 of its records by day 6.
	steps := []offsets.Purge{{Below: 10, Handled: day(6), Purged: day(20)}, {Below: 200, Handled: day(2), Purged: day(16)}}
	mark := func(topicID string) offsets.Mark { return offsets.Mark{TopicID: topicID, Below: 200, Steps: steps} }
	moved := mark("a")
	moved.MovedBy = new(int64)
	placeless := offsets.Mark{Partition: none, Steps: []offsets.Purge{{Handled: day(2), Purged: day(16)}}}
	for name, c := range map[string]struct {
		mark         offsets.Mark
		topicID      string
		event        offsets.Sent
		may, include bool
	}{
		"below the mark":                  {mark("a"), "a", sent(199, 1, 1), true, true},
		"at the mark":                     {mark("a"), "a", sent(200, 1, 1), false, false},
		"a later duplicate":               {offsets.Mark{TopicID: "a", Below: 5, Duplicates: 9}, "a", sent(8, 1, 1), true, true},
		"without an offset":               {mark("a"), "a", sent(none, 1, 1), true, false},
		"another id":                      {mark("a"), "b", sent(50, 1, 1), true, false},
		"another id, after the purge":     {mark("a"), "b", sent(50, 17, 17), false, false},
		"zeros: the first topic":          {mark(zeros), zeros, sent(50, 1, 1), true, true},
		"zeros: handled in the successor": {mark(zeros), zeros, sent(9, 5, 5), true, true},
		"zeros: not handled there":        {mark(zeros), zeros, sent(10, 5, 5), true, false},
		"zeros: sent after the purge":     {mark(zeros), zeros, sent(50, 1, 17), false, false},
		"zeros: scheduled, not handled":   {mark(zeros), zeros, sent(50, 1, 10), true, false},
		"zeros: a late receipt, passed":   {mark(zeros), zeros, sent(4, 1, 10), true, true},
		"truncated: not handled":          {mark("a"), "a", sent(50, 10, 10), true, false},
		"a late duplicate, passed":        {mark("a"), "a", sent(4, 21, 21), false, true},
		"zeros: the broker has got ids":   {mark(zeros), "a", sent(50, 1, 1), true, true},
		"zeros: no times, and passed":     {offsets.Mark{TopicID: zeros, Below: 200}, zeros, sent(4, 1, 1), true, true},
		"zeros: no times, not passed":     {offsets.Mark{TopicID: zeros, Below: 200}, zeros, sent(5, 1, 1), true, false},
		"no id: not handled":              {mark(""), "a", sent(50, 5, 5), true, false},
		"no id: passed":                   {mark(""), "a", sent(4, 7, 7), true, true},
		"moved: not handled":              {moved, "a", sent(50, 5, 5), true, false},
		"rows without offsets":            {placeless, "a", sent(50, 1, 1), true, false},
		"after rows without offsets":      {placeless, "a", sent(50, 3, 3), false, false},
	} {
		t.Run(name, func(t *testing.T) {
			purges := offsets.Purges{c.mark}
			require.Equal(t, []bool{c.may, c.include}, []bool{purges.MayInclude(c.event), purges.Include(c.topicID, c.event, 5)})
		})
	}
}

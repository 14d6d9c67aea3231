package offsets_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/offsets"
)

const (
	none  = offsets.None
	zeros = "00000000000000000000000000000000"
)

type (
	span  = offsets.Range
	start = offsets.Start
)

// knows returns a database that has read up to next under an id, and has purged the rows below an offset.
func knows(topicID string, next, purged int64) offsets.State {
	state := offsets.State{Database: "db", Rows: map[int32]offsets.Row{0: {TopicID: topicID, Next: next}}}
	if purged > 0 {
		state.Purges = offsets.Purges{{TopicID: topicID, Below: purged}}
	}
	return state
}

// beganAt returns a database that has read up to 250, and whose signed commits began at an offset.
func beganAt(began int64) offsets.State {
	return offsets.State{Database: "db", Rows: map[int32]offsets.Row{0: {TopicID: "a", Next: 250, Began: began}}}
}

// commit returns a partition with the offsets 0 to 999 and a commit.
func commit(topicID string, at int64, signature string) offsets.Partition {
	return offsets.Partition{
		TopicID: topicID, Commit: offsets.ParseCommit(at, "millrace database "+signature), Log: &span{To: 1000}, Copy: none,
	}
}

func noCommit(topicID string) offsets.Partition { return commit(topicID, none, "") }

func with(p offsets.Partition, change func(*offsets.Partition)) offsets.Partition {
	change(&p)
	return p
}

func expired(p offsets.Partition, before int64) offsets.Partition {
	return with(p, func(p *offsets.Partition) { p.Log.From, p.Setting = before, before })
}

func skips(from, to int64, reason string) offsets.Beginning {
	return offsets.Beginning{Skip: span{From: from, To: to}, Reason: reason}
}

func moves(shift, handled int64) *offsets.Recovery {
	return &offsets.Recovery{From: "a", Shift: shift, Handled: handled}
}

func uncertain(r *offsets.Recovery, from, to int64) *offsets.Recovery {
	r.Uncertain = span{From: from, To: to}
	return r
}

func TestWhereAPartitionStarts(t *testing.T) {
	const (
		inA    = "db at 250 stored 250 began 0 topic a"
		legacy = "db at 250 stored 250 began 0"
		inB    = "db at 220 stored 220 began 40 topic b"
	)
	empty := offsets.State{Database: "db"}
	unnamed := knows("a", 250, 0)
	unnamed.Purges = offsets.Purges{{Below: 100}}
	for name, c := range map[string]struct {
		state     offsets.State
		partition offsets.Partition
		want      start
	}{
		"no commit: a new consumer":        {empty, noCommit("a"), start{}},
		"no commit: a start setting":       {empty, with(noCommit("a"), func(p *offsets.Partition) { p.Setting = 7 }), start{At: 7, Beginning: skips(0, 7, "start")}},
		"no commit: the broker decides":    {empty, with(noCommit("a"), func(p *offsets.Partition) { p.Setting, p.Log = none, nil }), start{At: none}},
		"no commit: nothing was purged":    {knows("a", 250, 0), noCommit("a"), start{Rewound: span{To: 250}}},
		"no commit: after the mark":        {knows("a", 250, 100), noCommit("a"), start{At: 100, Spared: span{To: 100}, Rewound: span{From: 100, To: 250}}},
		"no commit: the mark has expired":  {knows("a", 250, 100), expired(noCommit("a"), 120), start{At: 120, Rewound: span{From: 120, To: 250}}},
		"no commit: not after the row":     {knows("a", 80, 100), noCommit("a"), start{At: 80, Spared: span{To: 80}, Repeats: span{From: 80, To: 100}}},
		"no commit: newest":                {knows("a", 250, 0), with(noCommit("a"), func(p *offsets.Partition) { p.Newest, p.Setting = true, 1000 }), start{At: 250}},
		"no commit: a store of the user":   {offsets.State{}, with(noCommit("a"), func(p *offsets.Partition) { p.Copy, p.Setting = 5, 9 }), start{At: 5, Beginning: skips(0, 5, "start")}},
		"no commit: unread and expired":    {knows("a", 250, 0), expired(noCommit("a"), 300), start{At: 300, Lost: span{From: 250, To: 300}}},
		"no commit: a recreated topic":     {knows("a", 250, 0), noCommit("b"), start{}},
		"no commit: a mark of another id":  {knows("a", 250, 100), noCommit("b"), start{Unplaced: true}},
		"no commit: a mark without id":     {unnamed, noCommit("a"), start{Unplaced: true, Rewound: span{To: 250}}},
		"no commit: a mark under zeros":    {knows(zeros, 250, 100), noCommit(zeros), start{Unplaced: true, Rewound: span{To: 250}}},
		"no commit: newest under zeros":    {knows(zeros, 250, 100), with(noCommit(zeros), func(p *offsets.Partition) { p.Newest = true }), start{At: 250}},
		"no commit: the row is past ends":  {knows(zeros, 2000, 0), with(noCommit(zeros), func(p *offsets.Partition) { p.Newest = true }), start{PastEnd: true}},
		"reset: forward":                   {knows("a", 250, 0), commit("a", 300, ""), start{At: 300, Beginning: skips(250, 300, "reset")}},
		"reset: back":                      {knows("a", 250, 100), commit("a", 100, ""), start{At: 100, Rewound: span{From: 100, To: 250}}},
		"reset: back, with the signature":  {knows("a", 250, 0), commit("a", 100, inA), start{At: 100, Rewound: span{From: 100, To: 250}}},
		"reset: to the stored offset":      {knows("a", 250, 0), commit("a", 250, ""), start{At: 250}},
		"reset: to records never read":     {beganAt(250), commit("a", 100, ""), start{At: 100}},
		"an older program was killed":      {beganAt(none), commit("a", 240, ""), start{At: 240, Beginning: skips(0, 240, "earlier")}},
		"reset: below the mark":            {knows("a", 250, 100), commit("a", 40, ""), start{At: 40, Repeats: span{From: 40, To: 100}, Rewound: span{From: 100, To: 250}}},
		"reset: it keeps the signature":    {knows("a", 250, 0), commit("a", 300, inA), start{At: 300, Beginning: skips(250, 300, "reset")}},
		"reset: the same under zeros":      {knows(zeros, 250, 0), commit(zeros, 40, legacy), start{At: 40, Rewound: span{From: 40, To: 250}}},
		"reset: after a restore":           {knows("a", 150, 0), commit("a", 300, inA), start{At: 150, Restored: true}},
		"reset: back, after a restore":     {knows("a", 150, 100), commit("a", 40, inA), start{At: 40, Restored: true, Repeats: span{From: 40, To: 100}}},
		"reset: in a mirror":               {knows("a", 250, 100), commit("b", 200, ""), start{At: 200, Unplaced: true, Beginning: skips(0, 200, "earlier")}},
		"another database":                 {knows("a", 100, 0), commit("a", 250, "other at 250 stored 250 began 0"), start{At: 250, Foreign: true}},
		"past the end":                     {knows("a", 2000, 100), commit("a", 2000, ""), start{At: 100, PastEnd: true, Spared: span{To: 100}}},
		"past the end, with its mark":      {knows("a", 2000, 1500), commit("a", 2000, ""), start{PastEnd: true, Repeats: span{To: 1000}}},
		"signed: in agreement":             {knows("a", 250, 100), commit("a", 250, inA), start{At: 250}},
		"signed: the row is ahead":         {knows("a", 260, 0), commit("a", 250, inA), start{At: 250}},
		"signed: a late save":              {knows("a", 240, 0), commit("a", 250, "db at 250 stored 240 began 0 topic a"), start{At: 240}},
		"restore":                          {knows("a", 150, 100), commit("a", 250, inA), start{At: 150, Restored: true}},
		"restore: an older signature":      {knows("a", 150, 0), commit("a", 250, legacy), start{At: 150, Restored: true}},
		"restore: not to purged rows":      {knows("a", 150, 180), commit("a", 250, inA), start{At: 180, Restored: true, Recovery: uncertain(&offsets.Recovery{}, 150, 180)}},
		"restore: before the first start":  {empty, commit("b", 220, inB), start{At: 40, Restored: true, Beginning: skips(0, 40, "earlier")}},
		"restore: a deleted topic's mark":  {knows(zeros, 150, 900), commit(zeros, 250, legacy), start{At: 150, Restored: true}},
		"restore: before the recreation":   {knows("a", 900, 800), commit("b", 220, "db at 220 stored 220 began 0 topic b"), start{Restored: true}},
		"restore: before the move":         {knows("a", 150, 0), commit("b", 220, inB+" from a by -50"), start{At: 100, Restored: true, Recovery: moves(-50, 100)}},
		"restore: before an unknown move":  {knows("a", 900, 0), commit("b", 220, inB), start{At: 40, Restored: true, Recovery: uncertain(&offsets.Recovery{}, 0, 40)}},
		"another id, the same offsets":     {knows("a", 250, 100), expired(commit("b", 250, inA), 120), start{At: 250, Recovery: moves(0, 250)}},
		"another id, an older signature":   {knows("a", 250, 0), commit("b", 250, legacy), start{At: 250, Recovery: moves(0, 250)}},
		"mirror":                           {knows("a", 250, 100), commit("b", 200, inA), start{At: 200, Recovery: moves(-50, 200)}},
		"mirror: restore":                  {knows("a", 150, 140), commit("b", 200, inA), start{At: 100, Restored: true, Recovery: moves(-50, 100)}},
		"mirror: with higher offsets":      {knows("a", 150, 0), commit("b", 600, inA), start{At: 500, Restored: true, Recovery: moves(350, 500)}},
		"mirror: not to purged rows":       {knows("a", 150, 180), commit("b", 200, inA), start{At: 130, Restored: true, Recovery: uncertain(moves(-50, 100), 100, 130)}},
		"mirror: it began too late":        {knows("a", 150, 0), commit("b", 70, inA), start{Restored: true, Recovery: uncertain(moves(-180, 0), -30, 0)}},
		"mirror: it has expired records":   {knows("a", 150, 0), expired(commit("b", 200, inA), 120), start{At: 120, Restored: true, Lost: span{From: 100, To: 120}, Recovery: moves(-50, 100)}},
		"mirror: before the first start":   {empty, commit("c", 200, inB), start{At: 20, Restored: true, Beginning: skips(0, 20, "earlier")}},
		"mirror: killed before its commit": {knows("b", 100, 0), commit("b", 200, inA), start{At: 100, Restored: true}},
		"mirror: under zeros":              {knows(zeros, 150, 140), commit(zeros, 200, legacy), start{At: 100, Restored: true}},
	} {
		t.Run(name, func(t *testing.T) {
			got := c.state.Start(c.partition)
			require.Equal(t, got.At, got.Beginning.Next)
			if c.want.Recovery != nil {
				c.want.Uncertain = c.want.Recovery.Uncertain
			}
			got.Beginning.Next, got.Beginning.Began, got.Changed, got.Origin = 0, 0, false, offsets.Origin{}
			got.Truncation = offsets.Truncation{}
			require.Equal(t, c.want, got)
		})
	}
}

func TestAStartIsStoredOnlyIfItChangesTheRow(t *testing.T) {
	signed := commit("a", 250, "db at 250 stored 250 began 0 topic a")
	require.False(t, knows("a", 250, 0).Start(signed).Changed)
	require.False(t, knows("a", 260, 0).Start(signed).Changed, "the stored offset stays true")
	require.True(t, knows("a", 260, 0).Start(commit("a", 250, "")).Changed)

	signed.TopicID, signed.Commit.At = "b", 200
	moved := knows("a", 250, 0).Start(signed)
	require.True(t, moved.Changed)
	require.Equal(t, offsets.Origin{TopicID: "a", Shift: -50}, moved.Origin)
}

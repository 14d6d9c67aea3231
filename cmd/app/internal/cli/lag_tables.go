package cli

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strconv"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/admin/grouplag"
	"github.com/millrace-go/millrace/internal/status/progress"
)

// markForeign marks the groups that are no consumers of the database, because a cluster also has the groups of other services. It also
// marks the topics that a consumer no longer reads.
func (r *lagReport) markForeign(ctx context.Context, db *sql.DB, schema string, client *kgo.Client, groups []grouplag.Group) error {
	consumers, err := progress.ConsumerNames(ctx, db, schema)
	if err != nil {
		return err
	}
	for n, g := range r.Groups {
		r.Groups[n].foreign = !slices.Contains(consumers, g.Group)
	}
	return r.markDropped(ctx, db, schema, client, groups)
}

// markDropped marks the topics for which an operator has forgotten a consumer. A consumer that still reads such a topic may be stuck on
// it, so its lag stays in the first table.
func (r *lagReport) markDropped(ctx context.Context, db *sql.DB, schema string, client *kgo.Client, groups []grouplag.Group) error {
	forgotten, err := grouplag.ReadForgotten(ctx, db, schema)
	if err != nil || len(forgotten) == 0 {
		return err
	}
	members, err := grouplag.MembersOf(ctx, client, groups)
	if err != nil {
		return err
	}
	for _, g := range r.Groups {
		for i, p := range g.Partitions {
			g.Partitions[i].forgotten = forgotten.Has(g.Group, p.Topic) && !members.Read(g.Group, p.Topic)
		}
	}
	return nil
}

// show lists the database's consumers. If no database was read, it lists all groups.
func (r lagReport) show(t table.Writer) {
	t.AppendHeader(lagHeader("group"))
	for _, g := range r.Groups {
		if !g.foreign {
			g.part(func(p partitionLag) bool { return !p.forgotten }).addRows(t)
		}
	}
	if t.Length() > 0 {
		return
	}
	nothing := "no group"
	if len(r.Groups) > 0 {
		nothing = "no group of this database"
	}
	t.AppendRow(table.Row{nothing, "", "", "", "", "", "", ""})
	t.SetCaption("A consumer appears after its first commit to Kafka. After a broker switch, deploy your release for Kafka first.")
	t.SetCaption("See the unsent events with: millrace outbox stats")
}

func (r lagReport) showForeign(t table.Writer) {
	t.AppendHeader(lagHeader("other group"))
	for _, g := range r.Groups {
		dropped := g.part(func(p partitionLag) bool { return p.forgotten })
		switch {
		case g.foreign:
			g.addRows(t)
		case len(dropped.Partitions) > 0:
			dropped.addRows(t)
		}
	}
	t.SetCaption("These groups belong to other services, read without Millrace, or were forgotten for that topic. The first table has this database's consumers.")
}

func lagHeader(group string) table.Row {
	return table.Row{group, "topic", "partition", "end", "committed", "lag", "oldest unfinished", ""}
}

// part returns the group with only some of its partitions, for a table.
func (g groupLag) part(keep func(partitionLag) bool) groupLag {
	g.Partitions = slices.DeleteFunc(slices.Clone(g.Partitions), func(p partitionLag) bool { return !keep(p) })
	return g
}

func (g groupLag) addRows(t table.Writer) {
	for _, p := range g.Partitions {
		committed, oldest, lost := "-", "-", ""
		if p.Committed != nil {
			committed = strconv.FormatInt(*p.Committed, 10)
		}
		if p.OldestUnfinishedMS != nil {
			oldest = age(*p.OldestUnfinishedMS)
		}
		if p.BehindLog {
			lost = fmt.Sprintf("behind the log: offsets %d to %d are lost", *p.LostFrom, *p.LostTo-1)
		}
		t.AppendRow(table.Row{g.Group, p.Topic, p.Partition, p.End, committed, p.Lag, oldest, lost})
	}
	if len(g.Partitions) == 0 {
		t.AppendRow(table.Row{g.Group, "-", "", "", "", 0, "-", "nothing is committed"})
	}
}

package cli

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strconv"

	"github.com/jedib0t/go-pretty/v6/table"

	"github.com/millrace-go/millrace/internal/views/progress"
)

// markForeign marks the groups that are no consumers of the database. A cluster also has the groups of other services.
func (r *lagReport) markForeign(ctx context.Context, db *sql.DB, schema string) error {
	consumers, err := progress.ConsumerNames(ctx, db, schema)
	if err != nil {
		return err
	}
	for n, g := range r.Groups {
		r.Groups[n].foreign = !slices.Contains(consumers, g.Group)
	}
	return nil
}

// show lists the database's consumers. If no database was read, it lists all groups.
func (r lagReport) show(t table.Writer) {
	t.AppendHeader(lagHeader("group"))
	for _, g := range r.Groups {
		if !g.foreign {
			g.addRows(t)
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
		if g.foreign {
			g.addRows(t)
		}
	}
	t.SetCaption("These groups belong to other services, read without Millrace, or were forgotten. The first table has this database's consumers.")
}

func lagHeader(group string) table.Row {
	return table.Row{group, "topic", "partition", "end", "committed", "lag", "oldest unfinished", ""}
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

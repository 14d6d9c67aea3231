package broker

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/internal/offsets"
	"github.com/millrace-go/millrace/internal/offsets/tables"
	"github.com/millrace-go/millrace/internal/status/progress"
)

// Signed reports whether a commit of the groups names a database.
func Signed(groups []progress.Group) bool {
	return slices.ContainsFunc(groups, func(g progress.Group) bool {
		return slices.ContainsFunc(g.Partitions, func(p progress.Partition) bool { return offsets.ParseCommit(p.Committed, p.Metadata).Database != "" })
	})
}

// Disagreements returns a sentence for each commit that is ahead of the database or comes from another one. Read the groups first,
// because a consumer stores before it commits. Other services' groups are another database's by right, so they count only if named.
func Disagreements(ctx context.Context, db *sql.DB, schema string, groups []progress.Group, named []string) (found []string, err error) {
	database, known, err := tables.Look(ctx, db, schema)
	if err != nil {
		return nil, err
	}
	for _, g := range groups {
		for _, p := range g.Partitions {
			rows, ours := known[offsets.Topic{Consumer: g.Group, Name: p.Topic}]
			state, commit := offsets.State{Database: database, Rows: rows}, offsets.ParseCommit(p.Committed, p.Metadata)
			place := fmt.Sprintf("group %s has committed offset %d of %s, partition %d", g.Group, p.Committed, p.Topic, p.Partition)
			if commit.Database != "" && !commit.Signed() {
				place += fmt.Sprintf(", which a mirror or a tool has made of offset %d", commit.Made)
			}
			switch {
			case state.Restored(p.Partition, commit):
				found = append(found, fmt.Sprintf("%s, but the database has reached only %d: it was restored, and the consumer reads again from there",
					place, state.Reached(p.Partition, commit)))
			case state.Foreign(commit) && (ours || slices.Contains(named, g.Group)):
				found = append(found, place+", for another database: give each database its own group. "+
					"If this database was dropped and created again, a consumer that refuses to read logs the command that resets the group")
			}
		}
	}
	return found, nil
}

package ledger

// The statement that classifies a page of events consists of event.sql, classify.sql and event_counts.sql. It has too many parameters
// to tell apart by number, so these files write them as @name. lib/pq knows only $1, $2 and so on, so the names are replaced at startup.

import (
	"regexp"
	"slices"
	"strconv"

	"github.com/lib/pq"
)

// eventParameters names the statement's parameters, in the order of its arguments.
var eventParameters = []string{
	// From classifyArguments. Other statements with classify.sql have these too, as $1 to $12.
	"snapshot", "run_id",
	"topics", "partitions", "start_offsets", "end_offsets", "compacted",
	"plan",
	"witnessed_ids", "witnessed_states",
	"base_snapshot", "base_run_id",

	// From pageArguments.
	"page_shards", "page_firsts", "page_ends", "events_since",

	// From countArguments.
	"covered_types", "watermark_time", "objective_ms", "objective_window_ms", "floor",
	"lost_consumers", "lost_topics", "lost_partitions", "first_lost_offsets", "first_kept_offsets",
	"slice_first", "slice_end", "moved",
}

// pageArguments returns the arguments with which event.sql selects a page.
func (r *run) pageArguments(g ranges) []any { return g.arguments(nil, r.eventsSince) }

// countArguments returns the arguments that only event_counts.sql uses. moved is proof.Moved as JSON.
func (r *run) countArguments(moved string) []any {
	objective := r.plan.Proof.Objective
	return slices.Concat(
		[]any{pq.Array(r.covered()), r.watermark.Time, objective.Within.Milliseconds(), objective.Window.Milliseconds(), r.floor},
		r.lostArguments(),
		[]any{r.plan.Slice.First, r.plan.Slice.End, moved},
	)
}

var namedParameter = regexp.MustCompile(`@\w+`)

// numberParameters replaces each @name by its number in eventParameters. An unknown name becomes $0, which PostgreSQL refuses.
func numberParameters(statement string) string {
	return namedParameter.ReplaceAllStringFunc(statement, func(name string) string {
		return "$" + strconv.Itoa(slices.Index(eventParameters, name[1:])+1)
	})
}

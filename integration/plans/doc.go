// Package plans tests that an event reads few rows, whatever the size of the backlog and the age of the statistics.
//
//	go test -tags gate ./integration/plans
//
// The tests count what an event reads in a small and a large backlog, under three kinds of statistics. With old statistics, the planner
// may take an index that fits only a part of the condition, and then read the whole backlog for each event. So write each read in a
// way that only one index can serve well.
//
// # One row by its key
//
// Compare every column of the primary key. Then hide from the planner what would make another index look good:
//
//	consumer = (select $1::text)   the planner does not know a subquery's value, so it cannot take that value for a rare one
//	(state = 'parked') is true     no index matches this form, not even a partial one on state = 'parked'
//
// For several keys, read each in a subquery of its own. End it with "offset 0", so that the planner cannot turn it into a join.
//
// # Any other rows
//
// Order by exactly the index's columns, and add a limit. Select {{by_index}} in an earlier statement of the transaction, which turns
// the planner's other methods off. Never do that before a handler runs, because its statements would get those settings too.
// postgres.CollectPlanned does it for one read. An SQL function has the same settings in its set clauses.
//
// # Small tables
//
// On a table of a few pages, every plan looks cheap, and a session keeps its plans. So package router analyses a consumers' table that has
// outgrown that size. Add such tables to the function renew_statistics.
package plans

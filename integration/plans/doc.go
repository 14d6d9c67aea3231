// Package plans tests that an event reads few rows, whatever the size of the backlog and the age of the statistics.
//
//	go test -tags gate ./integration/plans
//
// The tests count what an event reads in a small and a large backlog, under three kinds of statistics. To pass them, write each read so
// that only one index can serve it well.
//
// To read a row by its key, compare the whole primary key. Hide all else that another index has: "consumer = (select $1::text)", or
// "(state = 'parked') is true". For several keys, use a subquery for each, with "offset 0" so that it cannot become a join.
//
// To read any other rows, order by exactly the index's columns, and add a limit. An earlier statement of the transaction selects
// {{by_index}}, but never before a handler runs. postgres.CollectPlanned does that for one read. A function has those settings in its
// set clauses.
//
// On a table of a few pages, every plan looks cheap, and a session keeps its plans. So package router analyses a consumers' table that has
// outgrown that size. Add such tables to the function renew_statistics.
package plans

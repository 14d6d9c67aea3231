package inbox

// This file implements event.QueueInsert. An effect queues INSERTs of one row each, and the inbox runs them at the end of the
// transaction. Rows with the same query are merged into one statement, in a batch also across events. That saves a round trip for
// each row.
//
// effect_queued_insert_query.go checks and splits a query, and effect_queued_insert_arguments.go copies its arguments.

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	// maxRows limits the rows of a statement. Drivers that cache prepared statements keep one for each number of rows.
	maxRows = MaxBatchSize
	// maxParameters is PostgreSQL's limit for a statement.
	maxParameters = 65535
	// statementBytes is the size of arguments at which a statement takes no more rows.
	statementBytes = 4 << 20
	// insertTime is the least time for inserting one effect's queued rows. It is also the limit for the rows of a whole batch.
	insertTime = time.Second
)

var errLate = errors.New("the handler has ended")

// queue collects the rows of one effect. The effect may add them from several goroutines.
type queue struct {
	mu      sync.Mutex
	closed  bool  // the effect has returned
	refusal error // the error of the first row that add has refused
	failErr error // the error of Fail; unlike refusal, it survives a rollback to a savepoint

	groups     []rowGroup     // in the order of the calls; the queries A, A, B, A make three groups
	groupCount map[string]int // how many groups each query has
}

// rowGroup holds consecutive rows of the same query.
type rowGroup struct {
	rowInsert
	rows [][]any
}

// add queues one row. A refused row fails the event even if the handler ignores the error, just as a failed statement does.
func (q *queue) add(query string, args []any) error {
	insert, row, err := newRow(query, args)
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return fmt.Errorf("inbox: queue insert: %w", errLate)
	case err != nil:
		err = fmt.Errorf("inbox: queue insert: %w", err)
		if q.refusal == nil {
			q.refusal = err
		}
		return err
	}
	last := len(q.groups) - 1
	if last >= 0 && q.groups[last].query == query {
		q.groups[last].rows = append(q.groups[last].rows, row)
		return nil
	}
	if q.groupCount == nil {
		q.groupCount = map[string]int{}
	}
	q.groups = append(q.groups, rowGroup{insert, [][]any{row}})
	q.groupCount[query]++
	return nil
}

// close stops accepting rows and reports whether any are queued. It returns err, the effect's own error. If that is nil, it returns
// the error of Fail, or else the first error of add.
func (q *queue) close(err error) (hasRows bool, _ error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	if err == nil {
		err = cmp.Or(q.failErr, q.refusal)
	}
	return len(q.groups) > 0, err
}

// Savepoint returns a function that drops the rows that are queued after this call. It lets the queue follow a rollback to a
// savepoint within the effect. Savepoint, Fail and Closed implement txcontext.Rows.
func (q *queue) Savepoint() (rollBack func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	// A shallow copy is enough, because add only appends rows, and each copied group keeps its present length.
	groups, groupCount, refusal := slices.Clone(q.groups), maps.Clone(q.groupCount), q.refusal
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if !q.closed {
			q.groups, q.groupCount, q.refusal = groups, groupCount, refusal
		}
	}
}

// Fail makes the event fail with err, even if its effect returns nil.
func (q *queue) Fail(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.failErr = fmt.Errorf("inbox: %w", err)
}

// Closed reports whether the effect has returned, so that the queue takes no more rows.
func (q *queue) Closed() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.closed
}

// pop removes the first row and returns it. The queue must be closed, so no lock is needed.
func (q *queue) pop() []any {
	first := &q.groups[0]
	row := first.rows[0]
	first.rows = first.rows[1:]
	if len(first.rows) == 0 {
		q.groupCount[first.query]--
		q.groups = q.groups[1:]
	}
	return row
}

// insertQueued inserts the rows of closed queues. The rows of one queue keep their order. The rows of one query follow the order
// of the queues.
func insertQueued(ctx context.Context, tx *sql.Tx, queues []*queue) error {
	for {
		query, args := nextInsert(queues)
		if len(args) == 0 {
			return nil
		}
		_, err := tx.ExecContext(ctx, query, args...)
		if postgres.State(err) == postgres.InFailedTransaction {
			// The transaction was aborted before, so an effect has ignored the error of one of its statements.
			return failure.Ignored.Explain(err)
		}
		if err != nil {
			return fmt.Errorf("inbox: queued insert: %w", err)
		}
	}
}

// nextInsert builds the next statement, and removes its rows from the queues. It takes as many rows of one query from the fronts of
// the queues as fit. It returns no arguments once all queues are empty.
func nextInsert(queues []*queue) (string, []any) {
	insert := nextQuery(queues)
	var values strings.Builder
	var args []any
	rows, size := 0, 0
	hasRoom := func() bool { return rows < insert.maxRows() && size < statementBytes }
	for _, q := range queues {
		for q.beginsWith(insert.query) && hasRoom() {
			row := q.pop()
			if rows > 0 {
				values.WriteString(", ")
			}
			rows++
			insert.writeRow(&values, len(args)) // placeholders such as ($3, $4), numbered after the arguments so far
			args = append(args, row...)
			size += bytesOf(row)
		}
		// If this queue has further rows of the query, the rows of later queues must not overtake them.
		if q.groupCount[insert.query] > 0 {
			break
		}
	}
	// before is the text up to VALUES, and behind is an ON CONFLICT clause, if the query has one.
	return insert.before + " " + values.String() + " " + insert.behind, args
}

// nextQuery chooses the query of the next statement, among those at the fronts of the queues. It prefers a query that has no rows
// further back, because one statement can then take all its rows. Otherwise it chooses the first.
//
// For example, if one queue has a row of B, and another has rows of A and then B, it chooses A. The two rows of B then share a
// statement.
func nextQuery(queues []*queue) (first rowInsert) {
	for _, q := range queues {
		if len(q.groups) == 0 || q.groups[0].query == first.query { // first has been found to have rows further back
			continue
		}
		insert := q.groups[0].rowInsert
		hasRowsFurtherBack := func(other *queue) bool { return other.hasFurtherBack(insert.query) }
		if !slices.ContainsFunc(queues, hasRowsFurtherBack) {
			return insert
		}
		if first.query == "" {
			first = insert
		}
	}
	return first
}

func (q *queue) beginsWith(query string) bool { return len(q.groups) > 0 && q.groups[0].query == query }

// hasFurtherBack reports whether the queue has a row of the query behind a row of another query.
func (q *queue) hasFurtherBack(query string) bool {
	groups := q.groupCount[query]
	return groups > 1 || groups == 1 && !q.beginsWith(query)
}

package inspection

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/payload_text.sql
	payloadTextSQL string
	//go:embed sql/payload_failed.sql
	payloadFailedSQL string
	//go:embed sql/payload_open.sql
	payloadOpenSQL string
	//go:embed sql/payload_outbox.sql
	payloadOutboxSQL string
	//go:embed sql/payload_ids.sql
	payloadIDsSQL string
)

// mayReadPayloadsSQL reads no row. It fails for a role that lacks a privilege, wherever the search would begin.
const mayReadPayloadsSQL = `select o.payload is null from {{schema}}.outbox o, {{schema}}.inbox i where i.payload is null limit 0`

const microsecondsSQL = `select (extract(epoch from {{schema}}.clock()) * 1e6)::bigint`

// ErrPayloadsHidden means that the database role may not read payloads. A match would tell it what they contain.
var ErrPayloadsHidden = errors.New("only a role that may read the payloads of outbox and inbox, such as an operator's, can search them")

// These texts explain an empty result.
const (
	NoPayloadMatches = "The text must match byte by byte, except for the kind and amount of white space. So case and JSON's escapes matter. " +
		"Compressed, encrypted and base64 payloads do not match. " + TryMetadata
	TryMetadata = "To search a message's own metadata, run: millrace event search --metadata KEY=VALUE"
)

// A step reads some rows in one statement. The size of payloads is unknown, so the number of rows follows the time that a step takes.
const (
	stepTarget    = 500 * time.Millisecond
	stepTimeout   = 2 * time.Second // after it, the step is repeated with fewer rows
	stepFactor    = 16              // the most that a step grows or shrinks
	firstStep     = 1000
	maxInboxStep  = 10_000 // the client names each of these rows
	maxOutboxStep = 500_000
)

// maxListed is how many failed events a search lists at once. Each list reads the ids of all of them.
const maxListed = 100_000

// timeMargin widens the positions of a period, because positions grow only roughly with time.
const timeMargin = 10_000

// inPayloads reads the failed events of the inbox, then the outbox from its newest event backwards, and then ForeignTopics. It ends when
// it has Limit events, or after Timeout. Each step has a short transaction of its own, so a search delays no vacuum and no migration.
// An erased event has no payload.
func (q Query) inPayloads(ctx context.Context) (Found, error) {
	at, err := parsePlace(q.From)
	if err != nil {
		return Found{}, err
	}
	w := q.walkFrom(at)
	if err := q.search().checkPayloadPrivileges(ctx); err != nil {
		return Found{}, err
	}
	if w.topics, err = q.search().ForeignTopics(ctx, q.Filter.Topic); err != nil {
		return Found{}, err
	}
	deadline := time.Now().Add(q.Timeout)
	if at.Part != inTopics {
		err = w.run(ctx, deadline)
	}
	if err != nil || w.found.Next != "" || len(w.topics) == 0 {
		slices.SortStableFunc(w.found.Events, newestEventFirst)
		return w.found, err
	}
	if at.Part != inTopics {
		w.at = place{Part: inTopics, failedAt: w.at.failedAt}
	}
	q.Timeout = time.Until(deadline)
	return q.throughTopics(w.found).run(ctx, w.topics, w.at, at.Part == inTopics)
}

// Among returns those of the ids whose events contain the text. It uses only DB, Schema and Text.
func (q Query) Among(ctx context.Context, ids []string) (matches []string, err error) {
	if err := q.search().checkPayloadPrivileges(ctx); err != nil {
		return nil, err
	}
	w := q.walkFrom(place{})
	for len(ids) > 0 {
		err := w.sized(ctx, maxInboxStep, func() error {
			step := ids[:min(w.size, len(ids))]
			found, err := readPayloads(ctx, w, postgres.IndexScans, func(id *string) []any { return []any{id} }, payloadIDsSQL, pq.Array(step))
			if err == nil {
				matches, ids = append(matches, found...), ids[len(step):]
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return matches, nil
}

func (s Search) checkPayloadPrivileges(ctx context.Context) error {
	_, err := collect[bool](ctx, s, mayReadPayloadsSQL)
	if postgres.State(err) == postgres.InsufficientPrivilege {
		return fmt.Errorf("%w: %w", ErrPayloadsHidden, err)
	}
	return err
}

// walk is one search through payloads.
type walk struct {
	Query

	text   []any // the parameters of payload_text.sql
	at     place
	size   int           // rows of the next step
	took   time.Duration // by the last statement on payloads, without the step's other round trips
	first  int64         // the position at which the filter's period begins
	unread unread        // once the walk is in the outbox
	topics []string      // to read after the outbox
	found  Found

	listed     []failedRow // the next rows of the inbox to read
	listedLast bool        // no row follows those
}

func (q Query) walkFrom(at place) *walk {
	return &walk{Query: q, text: new(newWantedText(q.Text)).args(), at: at, size: firstStep}
}

// failedRow names a dead, parked or blocked row of the inbox.
type failedRow struct{ id, consumer string }

func (w *walk) run(ctx context.Context, deadline time.Time) error {
	if err := w.keepToPeriod(ctx); err != nil {
		return err
	}
	if err := w.advance(ctx, w.at, nil); err != nil {
		return err
	}
	for began := w.found.Next; w.found.Next != "" && len(w.found.Events) < w.Limit; {
		if w.found.Next != began && time.Now().After(deadline) { // even the shortest search moves on
			break
		}
		step, most := w.stepInbox, maxInboxStep
		if w.at.Part == inOutbox {
			step, most = w.stepOutbox, maxOutboxStep
		}
		if err := w.sized(ctx, most, func() error { return step(ctx) }); err != nil {
			return err
		}
		if w.Progress != nil {
			w.Progress(w.found)
		}
	}
	return nil
}

// keepToPeriod skips the positions outside the filter's period.
func (w *walk) keepToPeriod(ctx context.Context) error {
	positionAt := func(at time.Time) (position int64, err error) {
		_, err = postgres.CollectPlanned(ctx, w.DB, postgres.IndexScans, func(*struct{}) []any { return []any{&position} },
			w.search().statement(PositionsSQL), pq.Array([]int64{at.Unix()}))
		return position, err
	}
	if !w.Filter.Since.IsZero() {
		position, err := positionAt(w.Filter.Since)
		if err != nil {
			return err
		}
		w.first = position - timeMargin
	}
	if !w.Filter.Until.IsZero() {
		position, err := positionAt(w.Filter.Until.Add(time.Second))
		if err != nil {
			return err
		}
		w.at.below = min(w.at.below, position+timeMargin)
	}
	return nil
}

// sized runs a step, and chooses the size of the next. A step that timed out has changed nothing, and is no error unless it had one row.
func (w *walk) sized(ctx context.Context, most int, step func() error) error {
	part := w.at.Part
	w.took = 0
	err := step()
	switch {
	case postgres.State(err) == postgres.QueryCanceled && w.took >= stepTimeout && ctx.Err() == nil && w.size > 1:
		w.size = max(w.size/stepFactor, 1)
	case err != nil:
		return err
	case w.at.Part != part:
		w.size = firstStep
	default:
		factor := min(stepTarget.Seconds()/w.took.Seconds(), stepFactor)
		w.size = min(max(int(float64(w.size)*factor), 1), most)
	}
	return nil
}

func (w *walk) stepInbox(ctx context.Context) error {
	if len(w.listed) == 0 {
		if err := w.listFailed(ctx); err != nil {
			return err
		}
	}
	var consumers, ids pq.StringArray
	for n, row := range w.listed {
		if n >= w.size && row.id != ids[n-1] { // an event can fail in several consumers, and one step reads all its rows
			break
		}
		consumers, ids = append(consumers, row.consumer), append(ids, row.id)
	}
	matches, err := readPayloads(ctx, w, postgres.IndexScans, func(id *string) []any { return []any{id} }, payloadFailedSQL, w.Filter.args(consumers, ids)...)
	if err != nil {
		return err
	}
	next, rest := w.at, w.listed[len(ids):]
	switch room := w.Limit - len(w.found.Events); {
	case len(matches) > room:
		matches, next.After, rest = matches[:room], matches[room-1], nil
	case len(rest) == 0 && w.listedLast:
		next.Part, next.After = inOutbox, ""
		if len(w.topics) > 0 {
			if err := postgres.QueryRow(ctx, w.DB, w.search().statement(microsecondsSQL)).Scan(&next.failedAt); err != nil {
				return err
			}
		}
	default:
		next.After = ids[len(ids)-1]
	}
	if err := w.advance(ctx, next, matches); err != nil {
		return err
	}
	w.listed = rest
	return nil
}

// listFailed lists the rows that follow the walk's place.
func (w *walk) listFailed(ctx context.Context) error {
	rows, err := postgres.CollectPlanned(ctx, w.DB, postgres.BitmapScans, func(r *failedRow) []any { return []any{&r.id, &r.consumer} },
		w.search().statement(payloadOpenSQL), w.at.After, maxListed)
	if err != nil {
		return err
	}
	if w.listed, w.listedLast = rows, len(rows) < maxListed; !w.listedLast {
		cut := rows[len(rows)-1].id // the limit may have cut off some rows of this event
		w.listed = slices.DeleteFunc(rows, func(row failedRow) bool { return row.id == cut })
	}
	return nil
}

func (w *walk) stepOutbox(ctx context.Context) error {
	type row struct {
		id       string
		position int64
	}
	last, room := w.unread.position, w.Limit-len(w.found.Events)
	next := place{Part: inOutbox, below: max(last-int64(w.size)+1, w.first), failedAt: w.at.failedAt}
	rows, err := readPayloads(ctx, w, postgres.BitmapScans, func(r *row) []any { return []any{&r.id, &r.position} },
		payloadOutboxSQL, w.Filter.args(w.unread.shards, next.below, last, room)...)
	if err != nil {
		return err
	}
	var ids []string
	for _, r := range rows {
		ids = append(ids, r.id)
	}
	if len(rows) == room {
		next.below = rows[room-1].position
	}
	return w.advance(ctx, next, ids)
}

// advance adds a step's matches to the result, and moves to the next place. After an error, it has done neither.
func (w *walk) advance(ctx context.Context, next place, ids []string) (err error) {
	var events []Event
	if len(ids) > 0 {
		if events, err = w.search().Describe(ctx, ids, Filter{}, len(ids)); err != nil {
			return err
		}
	}
	var rest unread
	if next.Part == inOutbox {
		if rest, err = w.search().below(ctx, next.below); err != nil {
			return err
		}
		next.below = rest.position + 1
	}
	w.at, w.unread = next, rest
	w.found = Found{Events: append(w.found.Events, events...), Next: next.String(), Reached: rest.at}
	if next.Part == inOutbox && rest.position < max(w.first, 1) {
		w.found.Next, w.found.Reached = "", nil
	}
	return nil
}

// readPayloads runs a statement that has the term {{has_text COLUMN}}.
func readPayloads[T any](ctx context.Context, w *walk, planning postgres.Planning, places func(*T) []any, statement string, args ...any) (rows []T, err error) {
	limits := postgres.Tx{Statement: stepTimeout, Lock: stepTimeout / 2, Planning: planning}
	err = postgres.Tx{ReadOnly: true}.Run(ctx, w.DB, func(tx *sql.Tx) error {
		err := postgres.QueryRow(ctx, tx, limits.In(payloadTextSQL), w.text...).Scan(new(bool))
		if err != nil {
			return err
		}
		began := time.Now()
		rows, err = postgres.Collect(ctx, tx, places, w.search().statement(statement), args...)
		w.took = time.Since(began)
		return err
	})
	return rows, err
}

package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"slices"
	"sync"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/pause"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/idle.sql
var idleSQL string

const (
	// Under an old snapshot, a query of all due events reads the dead index entries of every event that was finished since. So such
	// queries get at most one part in fullShare of the time, and one every recently. The others look back only that far.
	fullShare = 20
	recently  = time.Minute
)

// poller lets the idle subscriptions of one pool and schema share a query. They poll at the same moments, and the first asks for all.
// Its answer is only a hint: in doubt, a subscription runs its own claim.
type poller struct {
	epoch time.Time

	mu      sync.Mutex
	sources []source
	latest  *look

	fullTook time.Duration // the latest query of all due events
	nextFull time.Time
}

// source names the events of a subscription.
type source struct{ consumer, topic string }

// look is one query of a poller.
type look struct {
	began time.Time
	full  bool
	done  chan struct{}
	hints map[source]hint // set before done is closed
}

// hint is what a look says of one source.
type hint struct {
	first   sql.NullTime // the earliest due_at, if an event is due
	silence sql.NullTime // the latest heartbeat of a silent process; it changes when another process falls silent
}

// watch adds a source to the schema's poller, until forget is called.
func (p *pool) watch(schema string, s source) *poller {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.pollers[schema]
	if l == nil {
		l = &poller{epoch: time.Now()}
		p.pollers[schema] = l
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sources = append(l.sources, s)
	return l
}

func (p *poller) forget(s source) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.sources, s)
	p.sources = slices.Delete(p.sources, i, i+1)
}

// lastPoll returns the latest moment at which subscriptions with this interval poll.
func (p *poller) lastPoll(interval time.Duration) time.Time {
	return p.epoch.Add(time.Since(p.epoch).Truncate(interval))
}

// ask returns the source's hint, if a query since the last poll has one.
func (p *poller) ask(ctx context.Context, store *Store, s source, interval time.Duration) (h hint, known bool) {
	current, sources := p.join(interval)
	if sources != nil {
		// After an error no source is idle, so each subscription meets and reports the error in its own claim.
		if current.hints, _ = store.hints(ctx, sources, current.full); current.full && current.hints != nil {
			p.noteFull(time.Since(current.began))
		}
		close(current.done)
	}
	select {
	case <-current.done:
		h, known = current.hints[s]
	case <-ctx.Done():
	}
	return h, known
}

// noteFull plans the next query of all due events. One slow query changes nothing, because it may only have waited.
func (p *poller) noteFull(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nextFull = time.Now().Add(min(fullShare*min(took, p.fullTook), recently))
	p.fullTook = took
}

// join returns the shared query for this poll. If the caller has to run the query, join also returns the sources.
func (p *poller) join(interval time.Duration) (*look, []source) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.latest != nil && !p.latest.began.Before(p.lastPoll(interval)) {
		return p.latest, nil
	}
	p.latest = &look{began: time.Now(), full: !time.Now().Before(p.nextFull), done: make(chan struct{})}
	return p.latest, slices.Clone(p.sources)
}

// hints runs the query of a look. The same query tells this process's deliveries which consumers are paused.
func (s *Store) hints(ctx context.Context, sources []source, full bool) (map[source]hint, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	var consumers, topics, paused []string
	for _, one := range sources {
		consumers, topics = append(consumers, one.consumer), append(topics, one.topic)
	}
	type row struct {
		source
		hint
		pause bool
	}
	began := time.Now()
	rows, err := postgres.Collect(ctx, s.db, func(r *row) []any { return []any{&r.consumer, &r.topic, &r.first, &r.pause, &r.silence} },
		s.query(idleSQL), pq.Array(consumers), pq.Array(topics), sql.NullInt64{Int64: recently.Milliseconds(), Valid: !full},
		roster.Silence.Milliseconds())
	if err != nil {
		return nil, err
	}
	hints := map[source]hint{}
	for _, r := range rows {
		if r.pause {
			paused = append(paused, r.consumer)
		} else {
			hints[r.source] = r.hint
		}
	}
	pause.Of(s.db, s.schema).Note(paused, began)
	return hints, nil
}
